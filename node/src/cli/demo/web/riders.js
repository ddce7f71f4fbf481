/**
 * The riders on their map, and buttons that break the cluster below them.
 * @module
 */

import { apiEvents, getJson, subscribe } from "/page/lib/api.js";
import { h, render, svg } from "/page/lib/dom.js";
import { formatDuration, formatNumber } from "/page/lib/format.js";
import { session } from "/page/lib/session.js";
import { command } from "/page/ui/command.js";
import { badge, stat } from "/page/ui/components.js";
import { dataTable } from "/page/ui/table.js";
import { Positions } from "./positions.js";

/** @param {string} selector */
const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const [map, total, guide, controls, table, state] = ["#map", "#total", "#guide", "#controls", "#riders", "#state"].map(find);

/** A rider of whom the stream says nothing for so long stands still. */
const STILL_MS = 1000;
const positions = new Positions();

/** @type {SVGElement[]} */
let dots = [];
/** Where each rider goes, with the time until he is there. @type {SVGElement[]} */
let arrivals = [];

/** @param {string} path */
const tell = (path) => getJson(path, {}, { method: "POST" }).catch((error) => (state.textContent = error.message));

/** @param {any} city */
function draw(city) {
  const street = (/** @type {any} */ { from, to, name }) => {
    const [[x1, y1], [x2, y2]] = [city.corners[from], city.corners[to]];
    return svg("line", { class: "street", x1, y1, x2, y2 }, svg("title", null, name));
  };
  map.append(...city.streets.map(street));
}

/**
 * Where the stream has last seen a rider. Until it has, the group `map` tells: a browser behind a tunnel may reach no node.
 * @param {any} rider
 * @param {number} at
 */
function locate(rider, at) {
  const heard = positions.latest.get(at);
  if (!heard) return { x: rider.x, y: rider.y, isStill: rider.is_still };
  return { x: (heard.lon - city.corner[0]) / city.block[0], y: (city.corner[1] - heard.lat) / city.block[1], isStill: performance.now() - heard.time > STILL_MS };
}

/** @param {any[]} riders */
function move(riders, /** @type {[number, number][]} */ partitions) {
  if (dots.length === 0) {
    dots = riders.map((_, at) => /** @type {SVGElement} */ (svg("g", { class: "rider" }, svg("circle", { r: 0.14 }), svg("text", { y: 0.05 }, at + 1), svg("title"))));
    arrivals = riders.map(() => /** @type {SVGElement} */ (svg("text", { class: "arrival" })));
    map.append(...arrivals, ...dots);
  }
  /** @type {Map<string, number>} */
  const lines = new Map();
  riders.forEach((rider, at) => {
    const dot = dots[at];
    const node = `node-${partitions[rider.partition]?.[0] ?? 0}`;
    arrivals[at].textContent = rider.arrives_in_seconds === null ? "" : `${Math.ceil(rider.arrives_in_seconds)} s`;
    if (rider.arrives_in_seconds !== null) {
      // Some go to the same corner.
      const line = lines.get(String(rider.to)) ?? 0;
      lines.set(String(rider.to), line + 1);
      arrivals[at].setAttribute("x", rider.to[0]);
      arrivals[at].setAttribute("y", String(rider.to[1] < 1 ? rider.to[1] + 0.25 + line * 0.17 : rider.to[1] - 0.1 - line * 0.17));
      arrivals[at].setAttribute("class", `arrival ${node}`);
    }
    const { x, y, isStill } = locate(rider, at);
    dot.style.transform = `translate(${x}px, ${y}px)`;
    dot.setAttribute("class", `rider ${node}${isStill ? " still" : ""}`);
    /** @type {Element} */ (dot.lastElementChild).textContent = `rider ${at + 1}, ${rider.street}`;
  });
}

/**
 * @param {string} name
 * @param {number} value
 * @param {import("/page/ui/components.js").Tone} [tone]
 */
const figure = (name, value, tone) => stat(name, h("span", { "data-figure": name }, formatNumber(value)), tone);

/**
 * What a key does, as the buttons show it.
 * @type {Map<string, string>}
 */
const keys = new Map();

/**
 * A button with its key.
 * @param {string} key
 * @param {string} path
 * @param {import("/page/lib/dom.js").Props} props
 * @param {(import("/page/lib/dom.js").Child | import("/page/lib/dom.js").Child[])[]} label
 * @param {string} state
 */
function control(key, path, props, label, state) {
  keys.set(key, path);
  return h("button", { type: "button", onclick: () => tell(path), ...props }, h("span", null, ...label), h("span", { class: "muted" }, `${state} `, h("kbd", null, key)));
}

/** @param {any} look */
function showControls(look) {
  const leads = (/** @type {number} */ id) => look.partitions.filter((/** @type {[number, number]} */ [leader]) => leader === id).length;
  const node = (/** @type {any} */ { id, is_running }) =>
    control(
      String(id),
      `node/${id}/${is_running ? "kill" : "start"}`,
      { class: is_running ? null : "off", "data-node": id },
      [h("span", { class: `dot node-${id}` }), is_running ? `Kill node ${id}` : `Start node ${id}`],
      is_running ? `leads ${leads(id)}` : "dead",
    );
  const consumer = (/** @type {[string, number | null]} */ [name, partitions], /** @type {number} */ at) =>
    control(
      "abcd"[at],
      `consumer/${name}/${partitions === null ? "start" : "stop"}`,
      { class: partitions === null ? "off" : null, "data-consumer": name },
      [`${partitions === null ? "Start" : "Stop"} ${name}`],
      partitions === null ? "stopped" : `${partitions} partitions`,
    );
  const stream = h("p", { class: "muted", id: "stream" }, positions.isOpen ? `Stream from node ${positions.node}: ${formatNumber(positions.count)} events` : "The map has no stream.");
  render(controls, h("h2", null, "Nodes"), look.nodes.map(node), stream, h("h2", null, "Consumers"), look.consumers.map(consumer), h("h2", null, "Orders"), kitchen(look));
}

/**
 * The share group that works on orders, and the order that it cannot read.
 * @param {any} look
 */
function kitchen({ orders, nodes }) {
  const { work, letter, is_mended: isMended } = orders;
  if (!work) return [h("p", { class: "muted" }, "The kitchen opens…")];
  const letters = work.dead_letters ?? 0;
  const page = nodes.find((/** @type {any} */ { is_running, page }) => is_running && page)?.page;
  const isMending = letters > 0 || !isMended;
  return [
    h(
      "p",
      { class: "muted", id: "orders" },
      `${formatNumber(orders.orders)} orders, ${formatNumber(orders.waiting)} left`,
      work.in_flight > 0 && `, ${formatNumber(work.in_flight)} at work`,
      work.retrying > 0 && `, ${formatNumber(work.retrying)} to be tried again in ${formatDuration(work.next_retry_seconds)}`,
    ),
    letter && h("p", { id: "letter" }, badge("dead letter", "danger"), " ", h("code", null, letter.order), h("span", { class: "muted" }, ` ${letter.message}`)),
    control(
      "m",
      "orders/redrive",
      { id: "redrive", title: "and send the dead-letter records back to it", class: isMending ? null : "off" },
      [isMending ? "Mend the kitchen" : "The kitchen is mended"],
      letters === 1 ? "1 dead letter" : `${formatNumber(letters)} dead letters`,
    ),
    page && h("p", null, h("a", { href: `${page}#/group/kitchen`, target: "_blank", rel: "noreferrer" }, "The group in a node's web UI")),
  ];
}

/** @param {any} look */
function showRiders(look) {
  const rows = look.riders.map((/** @type {any} */ rider, /** @type {number} */ index) => ({ ...rider, id: index + 1 }));
  const faults = (/** @type {number} */ count) => h("span", { class: count > 0 && "text-danger" }, formatNumber(count));
  /** @type {import("/page/ui/table.js").Column[]} */
  const columns = [
    { title: "Rider", value: (row) => `rider-${row.id}` },
    { title: "Street", value: (row) => row.street },
    { title: "Arrives in", kind: "number", cell: (row) => formatDuration(row.arrives_in_seconds) },
    { title: "Acknowledged", kind: "number", value: (row) => row.acknowledged },
    { title: "Delivered", kind: "number", value: (row) => row.delivered },
    { title: "Lost", kind: "number", cell: (row) => faults(row.lost) },
    { title: "Out of order", kind: "number", cell: (row) => faults(row.out_of_order) },
  ];
  render(table, dataTable({ label: "Riders", columns, rows }));
}

/** @param {[string, number | null][]} consumers */
const isCounting = (consumers) => consumers.some(([name, partitions]) => name.startsWith("map") && partitions !== null);

/**
 * What to try, and what one sees of it: one line.
 * @param {any} look
 */
function advice({ nodes, consumers, pauses, waiting }) {
  const dead = nodes.filter((/** @type {any} */ { is_running }) => !is_running).map((/** @type {any} */ { id }) => id);
  const riders = (/** @type {number} */ count) => (count === 1 ? "1 rider" : `${formatNumber(count)} riders`);
  if (!isCounting(consumers)) return "The group map has no members, so nobody counts what is delivered. Start map-1: it goes on where the group stopped.";
  const still = pauses.still > 0 && `${riders(pauses.still)} ${pauses.still === 1 ? "has" : "have"} stood still for ${formatDuration(pauses.still_seconds)}`;
  if (dead.length * 2 > nodes.length) {
    const rest = still ? `${still}, ${formatNumber(waiting)} positions wait. ` : "";
    return `${dead.length} of ${nodes.length} nodes are dead, and one alone accepts nothing. ${rest}Start node ${dead[0]}.`;
  }
  if (still) return dead.length > 0 ? `Node ${dead[0]} is dead. ${still}, until another node leads them.` : `${still}.`;
  const last = pauses.last_seconds !== null && `The last interruption: ${riders(pauses.last_riders)}, ${formatDuration(pauses.last_seconds)}. `;
  if (dead.length > 0) return `Node ${dead[0]} is dead, and the others lead its riders. ${last || ""}Kill a second one to see everybody wait, or start node ${dead[0]}.`;
  return `${last || ""}Kill a node: its riders stand still for a moment, take another colour and ride on. Nothing is lost.`;
}

let turn = 0;

/** @param {any} look */
function update(look) {
  positions.keepOpen(city.topic, look.nodes);
  move(look.riders, look.partitions);
  const { acknowledged, delivered, lost, out_of_order: disorder } = look.total;
  const wrong = (/** @type {number} */ n) => (n > 0 ? "danger" : "success");
  const isStill = look.pauses.still > 0 && isCounting(look.consumers);
  state.className = isStill ? "badge tone-danger" : "badge tone-success";
  state.textContent = isStill ? "riders stand still" : "live";
  render(guide, advice(look));
  render(total, figure("Acknowledged", acknowledged), figure("Delivered", delivered), figure("Waiting", look.waiting, isStill ? "danger" : "neutral"), figure("Lost", lost, wrong(lost)), figure("Out of order", disorder, wrong(disorder)));
  showControls(look);
  // Nobody reads forty rows five times a second.
  if (turn++ % 5 === 0) {
    showRiders(look);
    const page = (/** @type {any} */ { id, page: href, is_running }) => href && is_running && h("a", { href, target: "_blank", rel: "noreferrer" }, `Web UI of node ${id}`);
    render(find("nav"), look.nodes.map(page));
  }
}

document.addEventListener("keydown", (event) => {
  const path = keys.get(event.key);
  if (path && !event.repeat && !event.ctrlKey && !event.metaKey && !event.altKey) tell(path);
});
apiEvents.addEventListener("disconnected", () => {
  state.className = "badge tone-danger";
  state.textContent = "the demo has ended";
});

const city = await getJson("city");
session.bootstrap = city.bootstrap;
draw(city);
render(find("#terminal"), command("consume", city.topic, "--follow", "--format", "%k %v\\n"));
subscribe("riders", {}, update, (error) => (state.textContent = error.message));
