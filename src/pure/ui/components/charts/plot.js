// Draws one chart with uPlot. This module and the library are loaded with the first chart.

import uPlot from "../../vendor/uplot.js";
import { drawnLimit, peakOf } from "./definitions.js";

/** @import { UsageSeriesResponse } from "../../api-types.js" */
/** @import { ChartDefinition } from "./types.js" */

const HEIGHT = 170;
const FONT = "11px Inter, system-ui, sans-serif";
const POWERS_OF_TWO = Array.from({ length: 56 }, (_, power) => 2 ** power);

/** Resolves when uPlot's style sheet has been loaded, or has failed to. */
export const stylesLoaded = new Promise((resolve) => {
  const href = new URL("../../vendor/uplot.css", import.meta.url).href;
  document.head.prepend(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload: resolve, onerror: resolve }));
});

/**
 * Returns the colour of a class `chart-color-…` in the current theme. A canvas cannot resolve CSS variables.
 * @param {string} name
 */
function colorOf(name) {
  const probe = document.body.appendChild(Object.assign(document.createElement("span"), { className: `chart-color-${name}` }));
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

/** @param {ChartDefinition} chart */
const topOfValueAxis = (chart) => 1.1 * Math.max(peakOf(chart.lines), chart.minimumTop, drawnLimit(chart) ?? 0);

/**
 * Returns the indexes of the values that have a gap on both sides, and so are not part of any line.
 * @param {ArrayLike<number | null | undefined>} values
 */
const isolatedIndexes = (values) =>
  Array.from(values).flatMap((value, index) => (value != null && values[index - 1] == null && values[index + 1] == null ? [index] : []));

/** A chart in an element of the page. Its colours are those of the theme at its creation. */
export class Plot {
  #chart;
  #series;
  #plot;
  #resizes;
  #markerColor = colorOf("marker");

  /**
   * @param {HTMLElement} element
   * @param {ChartDefinition} chart
   * @param {UsageSeriesResponse} series
   * @param {(time: number | null) => void} onPoint Called with the start of the step that the pointer is at.
   */
  constructor(element, chart, series, onPoint) {
    this.#chart = chart;
    this.#series = series;
    this.#plot = new uPlot(this.#options(element.clientWidth), this.#data(), element);
    const { over } = this.#plot;
    over.onpointermove = (event) => onPoint(this.#series.Times[this.#plot.posToIdx(event.clientX - over.getBoundingClientRect().left)]);
    over.onpointerleave = () => onPoint(null);
    this.#resizes = new ResizeObserver(() => this.#plot.setSize({ width: element.clientWidth, height: HEIGHT }));
    this.#resizes.observe(element);
  }

  /**
   * @param {ChartDefinition} chart
   * @param {UsageSeriesResponse} series
   */
  update(chart, series) {
    this.#chart = chart;
    this.#series = series;
    this.#plot.setData(this.#data());
  }

  /** @param {number | null} time */
  setCursor(time) {
    this.#plot.setCursor(time === null ? { left: -10, top: -10 } : { left: this.#plot.valToPos(time, "x"), top: 0 });
  }

  destroy() {
    this.#resizes.disconnect();
    this.#plot.destroy();
  }

  /** @returns {uPlot.AlignedData} */
  #data() {
    // Red is only for errors that have occurred, so a line of zeros is left out.
    const lines = this.#chart.lines.map((line) => (line.color === "error" && peakOf([line]) === 0 ? line.values.map(() => null) : line.values));
    return [this.#series.Times, ...lines];
  }

  /**
   * @param {number} width
   * @returns {uPlot.Options}
   */
  #options(width) {
    const axis = { stroke: colorOf("marker"), font: FONT, ticks: { show: false }, gap: 6 };
    /** @param {number} time */
    const clockTime = (time) => new Date(time * 1000).toLocaleTimeString(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
    const lastTime = () => Math.max(this.#series.Times.at(-1) ?? 0, ...this.#series.Changes.map((change) => change.At));
    return {
      width, height: HEIGHT, padding: [14, 14, 0, 0], legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, bind: { mousemove: () => null, mouseleave: () => null, dblclick: () => null } },
      scales: { x: { range: () => [this.#series.Times[0], lastTime()] }, y: { range: () => [0, topOfValueAxis(this.#chart)] } },
      axes: [
        { ...axis, size: 24, space: 70, grid: { show: false }, values: (_, times) => times.map(clockTime) },
        {
          ...axis, size: 68, space: 32, grid: { stroke: colorOf("grid"), width: 1 },
          values: (_, values) => values.map(this.#chart.format), ...(this.#chart.isBinary && { incrs: POWERS_OF_TWO }),
        },
      ],
      series: [{}, ...this.#chart.lines.map((line, index) => this.#lineOptions(colorOf(line.color), index))],
      hooks: { draw: [(plot) => this.#drawMarkers(plot)] },
    };
  }

  /**
   * @param {string} stroke A colour in the form `rgb(…)`.
   * @param {number} index
   * @returns {uPlot.Series}
   */
  #lineOptions(stroke, index) {
    return {
      stroke, width: 1.5, ...(index === 0 && { fill: stroke.replace("rgb(", "rgba(").replace(")", ", 0.1)") }),
      points: { show: false, size: 4, fill: stroke, filter: (plot, line) => isolatedIndexes(plot.data[line]) },
    };
  }

  /**
   * Draws the limit and the service's changes as dashed lines, with the labels that have room.
   * @param {uPlot} plot
   */
  #drawMarkers(plot) {
    const { ctx, bbox: { left, top, width, height } } = plot, ratio = uPlot.pxRatio, limit = drawnLimit(this.#chart);
    /** @type {(x1: number, y1: number, x2: number, y2: number) => void} */
    const line = (x1, y1, x2, y2) => ctx.stroke(new Path2D(`M${x1} ${y1}L${x2} ${y2}`));
    ctx.save();
    ctx.setLineDash([4 * ratio, 3 * ratio]);
    Object.assign(ctx, { strokeStyle: this.#markerColor, fillStyle: this.#markerColor, lineWidth: ratio, textAlign: "left", textBaseline: "bottom" });
    ctx.font = FONT.replace("11", String(11 * ratio));
    if (limit !== null) line(left, plot.valToPos(limit, "y", true), left + width, plot.valToPos(limit, "y", true));
    let labelsStart = left + width + 14 * ratio;
    for (const change of [...this.#series.Changes].reverse()) {
      const x = Math.round(plot.valToPos(change.At, "x", true)), labelWidth = ctx.measureText(change.Text).width;
      line(x, top, x, top + height);
      const labelX = Math.min(x - labelWidth / 2, left + width + 12 * ratio - labelWidth);
      if (labelX + labelWidth > labelsStart) continue;
      ctx.fillText(change.Text, labelX, top - ratio);
      labelsStart = labelX - 8 * ratio;
    }
    ctx.restore();
  }
}
