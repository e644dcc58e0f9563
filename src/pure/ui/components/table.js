// The table of all lists. It renders one page of rows, so that thousands of them stay quick.

import { compareNames } from "../lib/format.js";
import { classes, html, useState } from "../lib/html.js";

/** @import { Children } from "../types.js" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => Children} cell
 * @property {(row: Row) => string | number} [sortBy] Lets the user sort by the column.
 * @property {boolean} [isNumeric] Aligns the column to the right.
 * @property {boolean} [isSecondary] Hides the column on narrow screens.
 * @property {boolean} [hidesLabel] Keeps the label for screen readers, such as for a column of buttons.
 */

const ROWS_PER_PAGE = 50;

/** @type {(a: string | number, b: string | number) => number} */
const compareValues = (a, b) => (typeof a === "number" && typeof b === "number" ? a - b : compareNames(String(a), String(b)));

/**
 * @template Row
 * @param {object} props
 * @param {string} props.label
 * @param {(Column<Row> | false | null | undefined)[]} props.columns
 * @param {Row[]} props.rows In the order that is shown until the user sorts them.
 * @param {(row: Row) => string | number} props.rowKey
 * @param {Children} [props.empty] Shown in place of a table without rows.
 */
export function Table({ label, columns: optionalColumns, rows, rowKey, empty }) {
  const [order, setOrder] = useState({ column: "", direction: 1 });
  const [chosenPage, setPage] = useState(0);
  if (rows.length === 0) return empty ?? html`<p class="muted">Nothing matches.</p>`;

  const columns = optionalColumns.flatMap((column) => (column ? [column] : []));
  const sortBy = columns.find((column) => column.label === order.column)?.sortBy;
  const sorted = sortBy ? [...rows].sort((a, b) => order.direction * compareValues(sortBy(a), sortBy(b))) : rows;
  const lastPage = Math.ceil(rows.length / ROWS_PER_PAGE) - 1, page = Math.min(chosenPage, lastPage), first = page * ROWS_PER_PAGE;
  const shown = sorted.slice(first, first + ROWS_PER_PAGE);
  /** @param {Column<Row>} column */
  const classOf = (column) => classes(column.isNumeric && "numeric", column.isSecondary && "secondary");
  /** @param {Column<Row>} column */
  const heading = (column) => {
    const isSorted = column.label === order.column;
    const sort = () => setOrder({ column: column.label, direction: isSorted ? -order.direction : column.isNumeric ? -1 : 1 });
    return html`
      <th scope="col" class=${classOf(column)} aria-sort=${isSorted ? (order.direction > 0 ? "ascending" : "descending") : undefined}>
        ${column.sortBy ? html`<button type="button" onClick=${sort}>${column.label}</button>`
          : html`<span class=${classes(column.hidesLabel && "visually-hidden")}>${column.label}</span>`}
      </th>`;
  };
  return html`
    <div class="table" role="group" aria-label=${label} tabindex="0">
      <table>
        <thead><tr>${columns.map(heading)}</tr></thead>
        <tbody>
          ${shown.map((row) => html`<tr key=${rowKey(row)}>${columns.map((column) => html`<td class=${classOf(column)}>${column.cell(row)}</td>`)}</tr>`)}
        </tbody>
      </table>
      ${lastPage > 0 && html`
        <div class="row pagination">
          <span class="muted">${first + 1}–${first + shown.length} of ${rows.length.toLocaleString("en")}</span>
          <button type="button" disabled=${page === 0} onClick=${() => setPage(page - 1)}>Previous</button>
          <button type="button" disabled=${page === lastPage} onClick=${() => setPage(page + 1)}>Next</button>
        </div>`}
    </div>`;
}
