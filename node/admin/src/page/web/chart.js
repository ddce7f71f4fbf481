/**
 * Time series charts and sparklines, drawn as SVG.
 * @module
 */

import { h, svg } from "./lib/dom.js";
import { formatBytes, formatClock, formatDuration, trimZeros } from "./lib/format.js";

/** The drawing's coordinate system, which CSS stretches to the available space. */
const WIDTH = 600;
const HEIGHT = 120;
const VIEW_BOX = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" };

const SECONDS_PER_DAY = 86400;
/** Axis limits whose halves are round numbers too. */
const NUMBER_LIMITS = [2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600];
const DURATION_LIMITS = [2, 4, 10, 20, 40, 60, 120, 240, 600, 1200, 2400, 3600, 7200, 14400, 28800, 43200, SECONDS_PER_DAY];

/**
 * @typedef {(number | null)[]} Point The time in milliseconds, then the values. An unknown value is `null`.
 * @typedef {{ name: string, column: number }} Series
 * @typedef {(value: number) => string} Format
 */

/**
 * A line chart whose legend shows the latest values. Unknown values leave a gap.
 * @param {string} title
 * @param {Point[]} points oldest first
 * @param {Series[]} series
 * @param {Format} format
 */
export function chart(title, points, series, format) {
  const legend = series.map(({ name, column }, index) =>
    h("span", { class: `legend series-${index}` }, name, " ", h("b", null, formatValue(points.at(-1)?.[column], format))),
  );
  const caption = h("figcaption", null, h("span", { class: "chart-title" }, title), legend);
  if (points.length < 2) {
    return h("figure", { class: "chart card" }, caption, h("p", { class: "chart-empty muted" }, "Collecting samples…"));
  }
  const peak = Math.max(...series.map(({ column }) => maximum(points, column)));
  const limit = axisLimit(peak, format);
  const drawing = svg(
    "svg",
    { ...VIEW_BOX, role: "img", "aria-label": `${title}, with a peak of ${format(peak)}` },
    svg("path", { class: "gridline", d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${WIDTH}`).join("") }),
    series.map(({ column }, index) => drawSeries(points, column, limit, index)),
  );
  const onpointermove = (/** @type {PointerEvent} */ event) => showTooltip(event, points, series, format);
  const seconds = timeSpan(points) / 1000;
  const plot = h(
    "div",
    { class: "plot" },
    axis("value-axis", [limit, limit / 2, 0].map((value) => trimZeros(format(value)))),
    h("div", { class: "plot-area", onpointermove }, drawing),
    axis("time-axis", [formatAge(seconds), formatAge(seconds / 2), "now"]),
  );
  return h("figure", { class: "chart card" }, caption, plot);
}

/**
 * A small line without axes, for a table cell that also states the value.
 * @param {Point[]} points
 * @param {number} column
 */
export function sparkline(points, column) {
  const line = points.length > 1 && drawSeries(points, column, axisLimit(maximum(points, column)), 0);
  return svg("svg", { ...VIEW_BOX, class: "sparkline", "aria-hidden": "true" }, line);
}

/**
 * @param {string} className
 * @param {string[]} labels
 */
function axis(className, labels) {
  return h("div", { class: className }, labels.map((label) => h("span", null, label)));
}

/**
 * @param {Point[]} points
 * @param {number} column
 * @param {number} limit the value at the top edge
 * @param {number} index selects the colour
 */
function drawSeries(points, column, limit, index) {
  /** @type {string[][][]} The coordinates of each run of known values. */
  const runs = [[]];
  for (const point of points) {
    const value = point[column];
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([position(point, points) * WIDTH, (1 - value / limit) * HEIGHT].map((n) => n.toFixed(1)));
  }
  const drawn = runs.filter((run) => run.length > 0);
  return svg(
    "g",
    { class: `series-${index}` },
    svg("path", { class: "area", d: drawn.map((run) => `M${run.join("L")}V${HEIGHT}H${run[0][0]}Z`).join("") }),
    svg("path", { class: "line", d: drawn.map((run) => `M${run.join("L")}h0`).join("") }),
  );
}

/**
 * Describes the point nearest to the pointer. The style sheet draws the tooltip from properties of the root element,
 * where they survive the next rendering of the chart.
 * @param {PointerEvent} event
 * @param {Point[]} points
 * @param {Series[]} series
 * @param {Format} format
 */
function showTooltip(event, points, series, format) {
  const bounds = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
  const fraction = (event.clientX - bounds.left) / bounds.width;
  const distance = (/** @type {Point} */ point) => Math.abs(position(point, points) - fraction);
  const nearest = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
  const time = formatClock(Number(nearest[0]));
  const values = series.map(({ name, column }) => `${name} ${formatValue(nearest[column], format)}`);
  const { style } = document.documentElement;
  style.setProperty("--chart-cursor", `${position(nearest, points) * 100}%`);
  style.setProperty("--chart-tooltip", `"${CSS.escape([time, ...values].join("\n"))}"`);
}

/** @param {Point[]} points */
function timeSpan(points) {
  return Math.max(Number(points[points.length - 1][0]) - Number(points[0][0]), 1);
}

/**
 * Returns a point's position on the time axis, from 0 to 1.
 * @param {Point} point
 * @param {Point[]} points
 */
function position(point, points) {
  return (Number(point[0]) - Number(points[0][0])) / timeSpan(points);
}

/**
 * @param {Point[]} points
 * @param {number} column
 */
function maximum(points, column) {
  return Math.max(0, ...points.map((point) => point[column] ?? 0));
}

/**
 * Rounds up to a number that is round in the unit of `format`.
 * @param {number} peak
 * @param {Format} [format]
 * @returns {number}
 */
function axisLimit(peak, format) {
  if (format === formatDuration) {
    return DURATION_LIMITS.find((limit) => limit >= peak) ?? axisLimit(peak / SECONDS_PER_DAY) * SECONDS_PER_DAY;
  }
  const base = format === formatBytes ? 1024 : 1000;
  const unit = base ** Math.floor(Math.log(Math.max(peak, 1)) / Math.log(base));
  return unit * (NUMBER_LIMITS.find((limit) => limit * unit >= peak) ?? base);
}

/**
 * @param {number | null | undefined} value
 * @param {Format} format
 */
function formatValue(value, format) {
  return value === null || value === undefined ? "unknown" : format(value);
}

/** @param {number} seconds */
function formatAge(seconds) {
  return seconds < 120 ? `${Math.round(seconds)} s ago` : `${Math.round(seconds / 60)} min ago`;
}
