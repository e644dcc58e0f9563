// One chart with its legend, which shows the values at the cursor or else the latest ones.

import { html, useEffect, useRef, useState } from "../../lib/html.js";
import { useStore } from "../../lib/store.js";
import { theme } from "../../lib/theme.js";
import { drawnLimit, measuredValues, summarize } from "./definitions.js";

/** @import { Plot } from "./plot.js" */
/** @import { UsageSeriesResponse } from "../../api-types.js" */
/** @import { ChartDefinition } from "./types.js" */

/**
 * @typedef {object} ChartProps
 * @property {ChartDefinition} chart
 * @property {UsageSeriesResponse} series
 * @property {number | null} cursor The start of the step that all charts of the page point at.
 * @property {(time: number | null) => void} onCursor
 */

/** @param {ChartProps} props */
export function Chart(props) {
  const { chart, series, cursor } = props;
  const index = cursor === null ? series.Times.length - 1 : series.Times.indexOf(cursor);
  const hasValues = chart.lines.some((line) => measuredValues(line.values).length > 0);
  /** @param {number | null | undefined} value */
  const format = (value) => (value == null ? "–" : chart.format(value));
  return html`
    <figure class="card chart">
      <figcaption class="row"><h3>${chart.title}</h3>${chart.note && html`<small class="muted">${chart.note}</small>`}</figcaption>
      ${hasValues ? html`
        <ul class="row chart-legend">
          ${chart.lines.map(({ label, values, color }) => html`
            <li><span class="chart-swatch chart-color-${color}"></span>${label} <strong>${format(values[index])}</strong></li>`)}
          ${chart.limit && html`
            <li>
              <span class="chart-swatch dashed" hidden=${drawnLimit(chart) === null}></span>
              ${chart.limit.label} <strong>${format(chart.limit.value)}</strong>
            </li>`}
        </ul>
        <${Canvas} ...${props} />`
      : html`<p class="chart-empty muted">${chart.emptyText}</p>`}
    </figure>`;
}

/** @param {ChartProps} props */
function Canvas({ chart, series, cursor, onCursor }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [plot, setPlot] = useState(/** @type {Plot | null} */ (null));
  const [hasFailed, setFailed] = useState(false);
  const currentTheme = useStore(theme);

  useEffect(() => {
    let isActive = true, created = /** @type {Plot | null} */ (null);
    import("./plot.js").then(async (module) => {
      await module.stylesLoaded;
      if (isActive && element.current) setPlot(created = new module.Plot(element.current, chart, series, onCursor));
    }, () => setFailed(true));
    return () => { isActive = false; created?.destroy(); };
  }, [currentTheme]);
  useEffect(() => plot?.update(chart, series), [plot, series]);
  useEffect(() => plot?.setCursor(cursor), [plot, cursor, series]);

  /** @param {KeyboardEvent} event */
  const moveCursor = (event) => {
    const last = series.Times.length - 1, index = cursor === null ? last + 1 : series.Times.indexOf(cursor);
    const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: last }[event.key];
    if (target === undefined) return;
    event.preventDefault();
    onCursor(series.Times[Math.max(0, Math.min(last, target))]);
  };
  if (hasFailed) return html`<p class="chart-empty muted">${summarize(chart)} Reload the page to see the chart.</p>`;
  return html`
    <div ref=${element} class="chart-plot" role="img" aria-label=${summarize(chart)} tabindex="0"
      onKeyDown=${moveCursor} onBlur=${() => onCursor(null)}></div>`;
}
