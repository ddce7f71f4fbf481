/**
 * Assembles the page, and scrolls to the most relevant step.
 * @module
 */

import { Diagram, linked } from "./diagram.js";
import { readCluster, stepsOf } from "./model.js";
import { recordPanel, searchPanel, stepPanel } from "./panel.js";
import { button, counted, element, requireElement, shortened } from "./text.js";

/** @typedef {import("./model.js").Step} Step */
/** @typedef {import("./model.js").Section} Section */
/** @typedef {{details: HTMLDetailsElement, diagram: Diagram | null}} Fold */

/** How much of the diagram stays visible above the step to which the page goes. */
const CONTEXT_SHARE = 0.4;
const OUTCOMES = { failed: "fails", passed: "passes", unfinished: "has not ended" };

/** @type {import("./model.js").ClusterData[]} */
const clusterData = JSON.parse(requireElement("#data").textContent ?? "");
const clusters = clusterData.map((data, index) => readCluster(data, `Cluster ${index + 1}`));
const sections = clusters.flatMap((cluster) => cluster.sections);
const faultedSteps = clusters.flatMap((cluster) => cluster.steps.filter((step) => step.fault !== null));
const scroller = requireElement("#tests");
const panel = requireElement("#panel");
/** @type {Map<Section, Fold>} */
const folds = new Map();
/** @type {Step | null} */
let currentStep = null;
/** @type {Set<Step>} The steps of the record in the panel. */
let stepsOfRecord = new Set();
/** @type {WeakMap<Element, Step>} */
const stepOfRow = new WeakMap();

const actions = {
  /** @param {Step} step */
  showStep(step) {
    currentStep = step;
    stepsOfRecord = new Set();
    showPanel(stepPanel(step, actions));
  },

  /** @param {import("./model.js").RecordHistory} record */
  showRecord(record) {
    stepsOfRecord = new Set(stepsOf(record));
    showPanel(recordPanel(record, actions));
  },

  /**
   * @param {HTMLElement} row
   * @param {Step} step
   */
  mark(row, step) {
    stepOfRow.set(row, step);
    row.classList.toggle("current", step === currentStep);
    row.classList.toggle("of-record", stepsOfRecord.has(step));
  },

  /** @param {Step} step */
  goTo(step) {
    const holders = step.cluster.sections.filter((section) => section.steps.includes(step));
    const section = holders.find((holder) => holder.outcome === "failed") ?? holders.at(-1);
    const diagram = section && unfold(section);
    if (!diagram) return;
    currentStep = step;
    const bodyTop = diagram.body.getBoundingClientRect().top - scroller.getBoundingClientRect().top;
    scroller.scrollTop += bodyTop + diagram.top(step) - scroller.clientHeight * CONTEXT_SHARE;
    markRows();
  },
};

function markRows() {
  for (const row of scroller.querySelectorAll(".step")) {
    const step = stepOfRow.get(row);
    if (step && row instanceof HTMLElement) actions.mark(row, step);
  }
}

/** @param {import("./text.js").Child[]} content */
function showPanel(content) {
  const close = button("close", "✕", closePanel);
  close.ariaLabel = "Close";
  panel.replaceChildren(element("div", "", close, ...content));
  panel.hidden = false;
  markRows();
}

function closePanel() {
  panel.hidden = true;
  stepsOfRecord = new Set();
  markRows();
}

/**
 * Opens a section, and draws it when that is first needed.
 * @param {Section} section
 */
function unfold(section) {
  const fold = folds.get(section);
  if (!fold) return null;
  if (!fold.diagram && section.steps.length > 0) {
    fold.diagram = new Diagram(section, scroller, actions);
    fold.details.append(fold.diagram.element);
  }
  fold.details.hidden = false;
  fold.details.open = true;
  return fold.diagram;
}

/** @param {Section} section */
function addSection(section) {
  const size = section.omitted > 0 && section.steps.length === 0 ? "steps not kept" : counted(section.steps.length, "step");
  const summary = element(
    "summary",
    section.outcome ?? "",
    element("span", "name", shortened(section.name)),
    section.hasFault && element("span", "tag bad", "fault"),
    element("span", "quiet size", size),
    element("span", "outcome", section.outcome && OUTCOMES[section.outcome]),
  );
  const details = element("details", "fold", summary);
  const remarks = [
    section.omitted > 0 && `The timeline was full, so it lacks ${counted(section.omitted, "step")} of this test.`,
    section.overlaps && "Other tests ran at the same time. Their steps are drawn here, too.",
    section.steps.length === 0 && section.omitted === 0 && "No Kafka client wrote a record or joined a group.",
  ];
  details.append(...remarks.flatMap((remark) => (remark ? element("p", "remark", remark) : [])));
  details.ontoggle = () => details.open && unfold(section);
  folds.set(section, { details, diagram: null });
  scroller.append(details);
}

/** Turns the steps and records that the static summary mentions into buttons. */
function linkSummary() {
  for (const text of document.querySelectorAll("[data-cluster]")) {
    if (!(text instanceof HTMLElement)) continue;
    const cluster = clusters[Number(text.dataset.cluster)];
    const lastStep = Number(text.dataset.step);
    for (const step of citedSteps(text)) step.isCited = true;
    // Drop the test's path. The link to the step distinguishes tests with the same name.
    const whole = text.textContent ?? "";
    const fragments = (text.matches("li") ? whole.replace(/^In \S+::/, "In ") : whole).split(/(?<=at )(step \d+)/).flatMap((fragment, index) => {
      const step = index % 2 === 1 && cluster.steps[Number(fragment.split(" ")[1]) - 1];
      return step ? [button("link", fragment, () => actions.goTo(step))] : linked(fragment, cluster, lastStep, actions);
    });
    text.replaceChildren(...fragments);
    const faulted = text.matches("li") && cluster.steps[lastStep - 1];
    if (faulted) text.append(" ", button("link", `step ${lastStep}`, () => actions.goTo(faulted)));
  }
}

/** @param {HTMLElement} finding */
function citedSteps(finding) {
  const { steps } = clusters[Number(finding.dataset.cluster)];
  return (finding.dataset.steps ?? "").split(" ").flatMap((number) => steps[Number(number) - 1] ?? []);
}

function addTools() {
  const search = element("input", "");
  search.type = "search";
  search.placeholder = search.ariaLabel = "Find a record or step";
  search.oninput = () => (search.value ? showPanel(searchPanel(search.value, clusters, actions)) : closePanel());
  const tools = [];
  if (faultedSteps.length > 0) {
    tools.push(
      button("", "Next fault", () => {
        const rank = (/** @type {Step} */ step) => clusters.indexOf(step.cluster) * 2 ** 32 + step.number;
        const now = currentStep ? rank(currentStep) : 0;
        actions.goTo(faultedSteps.find((step) => rank(step) > now) ?? faultedSteps[0]);
      }),
    );
  }
  if (sections.length > 1) {
    tools.push(
      button("", "Fold all", () => {
        for (const { details } of folds.values()) details.open = false;
      }),
    );
  }
  const steps = clusters.reduce((sum, cluster) => sum + cluster.steps.length, 0);
  const tests = sections.filter((section) => section.outcome !== null).length;
  requireElement("#size").textContent = `${tests > 1 ? `${counted(tests, "test")}, ` : ""}${counted(steps, "step")}`;
  requireElement("#tools").append(...tools, search);
  document.querySelector("#replay")?.after(copyButton());
}

function copyButton() {
  const copy = button("", "Copy", async () => {
    getSelection()?.selectAllChildren(requireElement("#replay"));
    try {
      await navigator.clipboard.writeText(requireElement("#replay").textContent ?? "");
      copy.textContent = "Copied";
    } catch {
      copy.textContent = "Selected: press Ctrl+C";
    }
  });
  return copy;
}

/** The first finding's fault, or else the first fault of a failed test, or else that test's end. */
function openInitialStep() {
  const finding = document.querySelector(".finding [data-cluster]");
  // A run that hangs ends in the middle of a test.
  const hanging = sections.findLast((section) => section.outcome === "unfinished");
  const failed = sections.find((section) => section.outcome === "failed") ?? hanging;
  let step = failed ? (failed.steps.find((it) => it.fault !== null) ?? failed.steps.at(-1)) : faultedSteps.at(0);
  if (finding instanceof HTMLElement) {
    const cited = citedSteps(finding);
    const first = cited.find((it) => it.fault !== null) ?? cited.at(0);
    if (first && (!failed || failed.steps.includes(first))) step = first;
  }
  if (step) {
    actions.goTo(step);
  } else if (sections.length > 0) {
    unfold(failed ?? sections[0]);
  }
}

sections.forEach(addSection);
scroller.classList.toggle("single", sections.length === 1);
scroller.onscroll = () => {
  for (const { details, diagram } of folds.values()) {
    if (details.open) diagram?.nameLanes(diagram.head.getBoundingClientRect().bottom - diagram.body.getBoundingClientRect().top);
  }
};
document.onkeydown = (event) => {
  if (event.key === "Escape") closePanel();
};
linkSummary();
addTools();
openInitialStep();
