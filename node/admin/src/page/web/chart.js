/**
 * Lines over time, drawn as SVG.
 * @module
 */

import { h, svg } from "./dom.js";
import { bytes, duration, terse } from "./format.js";

const [WIDTH, HEIGHT] = [600, 120];

/**
 * @typedef {object} Line
 * @property {string} name
 * @property {number} at which column of the points it shows
 */

/**
 * @param {number[][]} points each with its time in milliseconds first
 * @param {number} column
 * @param {number} top
 */
function path(points, column, top) {
  const [begin, end] = [points[0][0], points[points.length - 1][0]];
  const span = Math.max(end - begin, 1);
  return points
    .map((point, at) => {
      const x = ((point[0] - begin) / span) * WIDTH;
      const y = HEIGHT - (point[column] / top) * (HEIGHT - 4) - 2;
      return `${at === 0 ? "M" : "L"}${x.toFixed(1)} ${y.toFixed(1)}`;
    })
    .join("");
}

/** Tops of an axis of time, in seconds, whose halves read well too. Above them it counts days. */
const TIME_TOPS = [2, 4, 10, 20, 40, 60, 120, 240, 600, 1200, 2400, 3600, 7200, 14400, 28800, 43200, 86400];
const DAY_SECONDS = 86400;

/**
 * Rounds up to a figure that reads well, as does its half.
 * @param {number} value
 * @param {number} base 1024 for bytes
 */
function roundUp(value, base) {
  const unit = base ** Math.floor(Math.log(Math.max(value, 1)) / Math.log(base));
  return [2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600, base].map((n) => n * unit).find((n) => n >= value) ?? value;
}

/**
 * Where the value axis of some columns ends.
 * @param {number[][]} points
 * @param {number[]} columns
 * @param {(value: number) => string} [format] tells the unit
 */
function topOf(points, columns, format) {
  const highest = Math.max(0, ...points.flatMap((point) => columns.map((column) => point[column])));
  if (format === duration) return TIME_TOPS.find((top) => top >= highest) ?? roundUp(highest / DAY_SECONDS, 1000) * DAY_SECONDS;
  return roundUp(highest, format === bytes ? 1024 : 1000);
}

/**
 * @param {string} title
 * @param {number[][]} points
 * @param {Line[]} lines
 * @param {(value: number) => string} format
 */
export function chart(title, points, lines, format) {
  const legend = lines.map((line, at) => {
    const latest = points.length > 0 ? format(points[points.length - 1][line.at]) : "–";
    return h("span", { class: `legend line-${at}` }, line.name, " ", h("b", null, latest));
  });
  const heading = h("figcaption", null, h("span", { class: "chart-title" }, title), legend);
  if (points.length < 2) {
    return h("figure", { class: "chart" }, heading, h("p", { class: "quiet" }, "The chart begins now."));
  }
  const columns = lines.map((line) => line.at);
  const top = topOf(points, columns, format);
  const seconds = Math.round((points[points.length - 1][0] - points[0][0]) / 1000);
  const since = seconds < 120 ? `${seconds} s ago` : `${Math.round(seconds / 60)} min ago`;
  const drawing = svg(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": title },
    svg("path", { class: "rule", d: `M0 2H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT - 2}H${WIDTH}` }),
    columns.map((column, at) => svg("path", { class: `line line-${at}`, d: path(points, column, top) })),
  );
  const axis = h("div", { class: "axis" }, h("span", null, since), h("span", null, "now"));
  const values = h("div", { class: "values" }, [top, top / 2, 0].map((value) => h("span", null, terse(format(value)))));
  return h("figure", { class: "chart" }, heading, h("div", { class: "plot" }, values, drawing, axis));
}

/**
 * A small line without words.
 * @param {number[][]} points
 * @param {number} column
 */
export function spark(points, column) {
  const drawing = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", class: "spark", "aria-hidden": "true" };
  if (points.length < 2) return svg("svg", drawing);
  return svg("svg", drawing, svg("path", { class: "line line-0", d: path(points, column, topOf(points, [column])) }));
}
