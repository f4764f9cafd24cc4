// A small plot over time. Its caption has the newest values as text, or those under the pointer.

import { h, show } from "./dom.js";
import { timeOfDay } from "./format.js";

const HEIGHT = 150;
/** How far back a plot reaches. */
export const SPAN_MS = 600_000;

/** @typedef {{ from: number, to: number }} Span */

/** @param {string} name */
function colour(name) {
  return () => getComputedStyle(document.documentElement).getPropertyValue(name);
}

/**
 * @param {string} title
 * @param {string[]} names One or two lines; the second is dashed.
 * @param {(value: number) => string} unit
 * @param {number} step The distance of the grid lines is this times a power of two. Without it they are at decimal numbers.
 */
export function plot(title, names, unit, step = 0) {
  const caption = h("figcaption");
  const area = h("div", { role: "img", "aria-label": `${title} in the last minutes` });
  /** The spans of time in which the values are too low. @type {Span[]} */
  let incomplete = [];
  const describe = (/** @type {import("uplot")} */ { data, cursor }) => {
    const index = cursor.idx ?? data[0].length - 1;
    const at = data[0][index] ?? 0;
    const time = cursor.idx == null ? "" : ` at ${timeOfDay(at)} UTC`;
    const more = incomplete.some(({ from, to }) => from < at && at <= to) ? " or more" : "";
    const values = names.map((name, line) => {
      const value = data[line + 1]?.[index];
      return h("span", {}, `${name} ${value == null ? "-" : unit(value) + more}`);
    });
    show(caption, h("strong", {}, title + time), values);
  };
  const shade = (/** @type {import("uplot")} */ chart) => {
    const x = (/** @type {number} */ ms) => Math.max(chart.bbox.left, chart.valToPos(ms, "x", true));
    chart.ctx.save();
    chart.ctx.fillStyle = colour("--shade")();
    for (const { from, to } of incomplete) chart.ctx.fillRect(x(from), chart.bbox.top, x(to) - x(from), chart.bbox.height);
    chart.ctx.restore();
  };
  const axis = { stroke: colour("--faint"), grid: { stroke: colour("--line"), width: 1 }, ticks: { show: false } };
  const line = (/** @type {number} */ index) => ({ stroke: colour(index ? "--second" : "--link"), dash: index ? [6, 4] : [], width: 2 });
  /** @type {import("uplot").Options} */
  const options = {
    width: 0,
    height: HEIGHT,
    ms: 1,
    padding: [10, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    series: [{}, ...names.map((_, index) => ({ ...line(index), points: { show: false } }))],
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - 60_000), max] },
      y: { range: (_, __, max) => [0, Math.max(max, step, 1) * 1.1] },
    },
    axes: [
      { ...axis, size: 26, space: 90, values: (_, times) => times.map(timeOfDay) },
      {
        ...axis,
        size: 76,
        ...(step > 0 && { incrs: Array.from({ length: 50 }, (_, power) => step * 2 ** power) }),
        values: (_, values) => values.map(unit),
      },
    ],
    hooks: { setData: [describe], setCursor: [describe], drawClear: [shade] },
  };
  const chart = new uPlot(options, [[], ...names.map(() => [])], area);
  const scheme = matchMedia("(prefers-color-scheme: dark)");
  scheme.onchange = () => chart.redraw();
  const sizes = new ResizeObserver(() => {
    if (area.isConnected) return chart.setSize({ width: area.clientWidth, height: HEIGHT });
    sizes.disconnect();
    scheme.onchange = null;
    chart.destroy();
  });
  sizes.observe(area);
  return {
    element: h("figure", {}, caption, area),
    /** @param {[number, ...(number | null)[]][]} points Each with its time, and a value for each line. @param {Span[]} spans */
    set(points, spans = []) {
      incomplete = spans;
      chart.setData([points.map(([time]) => time), ...names.map((_, index) => points.map((point) => point[index + 1]))]);
    },
  };
}
