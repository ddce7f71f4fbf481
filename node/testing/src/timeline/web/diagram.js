/**
 * The diagram of one section: a lane for each client, group and node, and a row for each step.
 * Rows exist only near the window, so that 20,000 steps open at once.
 * @module
 */

import { button, element, shortened, visible } from "./text.js";
import { recordNamed } from "./model.js";

/** @typedef {import("./model.js").Lane} Lane */
/** @typedef {import("./model.js").Step} Step */
/** @typedef {import("./model.js").RecordHistory} RecordHistory */
/** @typedef {import("./model.js").Cluster} Cluster */
/** @typedef {{showStep: (step: Step) => void, showRecord: (record: RecordHistory) => void, mark: (row: HTMLElement, step: Step) => void}} Actions */
/** @typedef {{lane: Lane, first: number, last: number, column: number}} Lifeline A lane from its first row to its last. */

const ROW_PIXELS = 32;
const DISRUPTED_ROW_PIXELS = 56;
const CHUNK_ROWS = 60;
/** Beyond this many columns, new lanes reuse the columns of finished ones. */
const COLUMNS_TARGET = 7;
/** A longer pause between two steps is shown. */
const PAUSE_MS = 500;
const RECORD_NAME = /([\w.-]+-\d+@\d+)/;

/** @type {Record<string, string>} */
const ARROWS = {
  Produce: "write",
  Fetch: "read",
  ShareFetch: "read",
  OffsetCommit: "commit",
  TxnOffsetCommit: "commit",
  ShareAcknowledge: "commit",
  EndTxn: "commit",
};

export class Diagram {
  /**
   * @param {import("./model.js").Section} section
   * @param {HTMLElement} scroller
   * @param {Actions} actions
   */
  constructor(section, scroller, actions) {
    this.steps = section.steps;
    this.cluster = section.cluster;
    this.actions = actions;
    /** The top of each row, and the bottom of the last. */
    this.tops = [0];
    for (const step of this.steps) {
      this.tops.push(this.tops[this.tops.length - 1] + (step.disruption || step.fault ? DISRUPTED_ROW_PIXELS : ROW_PIXELS));
    }
    this.lifelines = lifelinesOf(this.steps);
    this.columns = columnsOf([...this.lifelines.values()]);
    this.head = element("div", "lanes");
    this.body = element("div", "steps");
    this.element = element("div", "diagram", this.head, this.body);
    this.element.style.setProperty("--columns", String(Math.max(1, this.columns.length)));
    this.element.style.setProperty("--nodes", String(this.cluster.nodes.length));
    /** @type {Lifeline[]} */
    this.named = [];
    this.nameLanes(0);
    this.drawLifelines();
    this.addChunks(scroller);
  }

  /**
   * The centre of a lane, as a CSS length.
   * @param {Lane} lane
   */
  middle(lane) {
    if (lane.kind === "node") {
      return `calc(100% - ${this.cluster.nodes.length - this.cluster.nodes.indexOf(lane) - 0.5} * var(--node))`;
    }
    return `calc(var(--gutter) + ${(this.lifelines.get(lane)?.column ?? 0) + 0.5} * var(--column))`;
  }

  /**
   * Labels each column with the lane that occupies it at this scroll position.
   * @param {number} pixels
   */
  nameLanes(pixels) {
    const named = this.columns.map((lifelines) => lifelines.find((lifeline) => this.tops[lifeline.last + 1] > pixels) ?? lifelines[lifelines.length - 1]);
    if (this.head.hasChildNodes() && named.every((lifeline, index) => lifeline === this.named[index])) return;
    this.named = named;
    const boxes = [...named.map((lifeline) => lifeline.lane), ...this.cluster.nodes].map((lane) => {
      const box = element("div", `lane ${lane.kind}`, laneName(lane), lane.role && element("span", "", shortened(lane.role)));
      box.title = visible(`${lane.name}\n${lane.role}`.trim());
      box.style.left = this.middle(lane);
      return box;
    });
    this.head.replaceChildren(...boxes);
  }

  drawLifelines() {
    const all = this.cluster.nodes.map((lane) => ({ lane, first: 0, last: this.steps.length - 1 }));
    for (const lifelines of this.columns) {
      // The first lifeline of a column starts at the header.
      all.push(...lifelines.map((lifeline, index) => (index === 0 ? { ...lifeline, first: 0 } : lifeline)));
    }
    for (const { lane, first, last } of all) {
      const line = element("div", `lifeline ${lane.kind}`);
      line.style.left = this.middle(lane);
      line.style.top = `${this.tops[first]}px`;
      line.style.height = `${this.tops[last + 1] - this.tops[first]}px`;
      this.body.append(line);
    }
  }

  /** @param {HTMLElement} scroller */
  addChunks(scroller) {
    /** @type {Map<Element, Step[]>} */
    const chunks = new Map();
    const observer = new IntersectionObserver(
      (changes) => {
        for (const { target, isIntersecting } of changes) {
          target.replaceChildren(...(isIntersecting ? (chunks.get(target) ?? []).map((step) => this.row(step)) : []));
        }
      },
      { root: scroller, rootMargin: "800px" },
    );
    for (let first = 0; first < this.steps.length; first += CHUNK_ROWS) {
      const steps = this.steps.slice(first, first + CHUNK_ROWS);
      const chunk = element("div", "chunk");
      chunk.style.height = `${this.tops[first + steps.length] - this.tops[first]}px`;
      chunks.set(chunk, steps);
      this.body.append(chunk);
      observer.observe(chunk);
    }
  }

  /**
   * How far below the first row a step is drawn.
   * @param {Step} step
   */
  top(step) {
    return this.tops[step.number - this.steps[0].number];
  }

  /** @param {Step} step */
  row(step) {
    const index = step.number - this.steps[0].number;
    const pause = step.ms - (this.steps[index - 1] ?? step).ms;
    const time = pause >= PAUSE_MS ? element("span", "pause", `+${(pause / 1000).toFixed(1)} s`) : (step.ms / 1000).toFixed(3);
    const number = button("number", String(step.number), () => this.actions.showStep(step));
    number.ariaLabel = `step ${step.number} of ${step.lane.name}`;
    const row = element("div", "step", element("div", "when", number, element("time", "", time)));
    row.dataset.step = String(step.number);
    row.style.height = `${this.tops[index + 1] - this.tops[index]}px`;
    row.style.setProperty("--from", this.middle(step.lane));
    row.classList.toggle("cited", step.isCited);
    row.classList.toggle("fault", step.fault !== null);
    row.onclick = () => this.actions.showStep(step);
    const label = element("div", "label", ...linked(step.text, this.cluster, step.number, this.actions));
    label.title = visible(`${step.lane.name} ${step.text}`);
    const lifeline = this.lifelines.get(step.lane);
    if (lifeline?.first === index && this.columns[lifeline.column][0] !== lifeline) {
      label.prepend(element("b", "", `${shortened(step.lane.name)} `));
    }
    if (step.node) {
      row.style.setProperty("--to", this.middle(step.node));
      row.append(element("div", `arrow ${ARROWS[step.request ?? ""] ?? "other"}`), label);
    } else {
      label.classList.add("note", step.lane.kind);
      // The note may lie across the lanes of other nodes.
      if (step.lane.kind === "node") label.prepend(`${step.lane.name} `);
      label.classList.toggle("severe", /^(dies|is killed|is cut off|is isolated|kills)/.test(step.text));
      row.append(label);
    }
    const times = step.times > 1 ? ` (${step.times} times)` : "";
    const effect = step.disruption ? `${step.disruption}${times}` : step.fault;
    if (effect) row.append(element("div", "effect", element("span", "", shortened(effect))));
    this.actions.mark(row, step);
    return row;
  }
}

/**
 * A client's number stays visible when its id does not fit.
 * @param {Lane} lane
 */
function laneName(lane) {
  const [, id, number] = /^(.*?)( #\d+)?$/s.exec(shortened(lane.name)) ?? [];
  return element("b", "", element("i", "", id), number);
}

/**
 * The lanes that are not nodes, in the order of their first steps.
 * @param {Step[]} steps
 */
function lifelinesOf(steps) {
  /** @type {Map<Lane, Lifeline>} */
  const lifelines = new Map();
  steps.forEach(({ lane }, row) => {
    if (lane.kind !== "node") lifelines.set(lane, { lane, first: lifelines.get(lane)?.first ?? row, last: row, column: 0 });
  });
  return lifelines;
}

/**
 * Gives each lane its column.
 * @param {Lifeline[]} lifelines
 */
function columnsOf(lifelines) {
  /** @type {Lifeline[][]} */
  const columns = [];
  for (const lifeline of lifelines) {
    const end = (/** @type {Lifeline[]} */ column) => column[column.length - 1].last;
    const free = columns.filter((column) => end(column) < lifeline.first).sort((one, other) => end(one) - end(other));
    const column = (columns.length >= COLUMNS_TARGET && free.at(0)) || columns[columns.push([]) - 1];
    lifeline.column = columns.indexOf(column);
    column.push(lifeline);
  }
  return columns;
}

/**
 * Turns the record names in a text into buttons, and abbreviates random names.
 * @param {string} text
 * @param {Cluster} cluster
 * @param {number} step
 * @param {Actions} actions
 */
export function linked(text, cluster, step, actions) {
  return text.split(RECORD_NAME).map((fragment) => {
    const record = recordNamed(cluster, fragment, step);
    return record ? button("link record", shortened(fragment), () => actions.showRecord(record)) : visible(shortened(fragment));
  });
}
