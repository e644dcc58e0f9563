// Draws the cells of the task map without Preact, within a time budget for each frame. A cell keeps its element for as long as its
// task lives, so that updates lose neither the focus nor a click.

import { compareNames } from "../lib/format.js";

/** @typedef {"names" | "cells" | "dots"} Density How compactly tasks are drawn. */

/**
 * @typedef {object} TaskCell A task, or an endpoint of an external service.
 * @property {string} key
 * @property {string} service The ID of the service.
 * @property {string} href
 * @property {import("../types.js").Tone} tone
 * @property {string} name
 * @property {string} text The name as it is written in the cell.
 * @property {string} state
 */

/** The time that one frame may spend on cells. The rest is drawn in later frames, so that the first nodes appear quickly. */
const FRAME_BUDGET_MS = 20;

/** @type {Map<HTMLElement, () => void>} The containers to draw. The one that has waited longest comes first. */
const queue = new Map();
/** @type {WeakMap<Element, TaskCell>} */
const drawnCells = new WeakMap();
let isFrameRequested = false;

function drawQueued() {
  const deadline = performance.now() + FRAME_BUDGET_MS;
  for (const [container, draw] of queue) {
    queue.delete(container);
    draw();
    if (performance.now() > deadline) break;
  }
  isFrameRequested = queue.size > 0;
  if (isFrameRequested) requestAnimationFrame(drawQueued);
}

/**
 * Makes a container show these cells, in one of the next frames.
 * @param {HTMLElement} container
 * @param {Density} density
 * @param {() => TaskCell[]} cells
 */
export function drawCells(container, density, cells) {
  queue.set(container, () => reconcile(container, cells().map((cell) => (density === "dots" ? { ...cell, text: "" } : cell))));
  if (!isFrameRequested) requestAnimationFrame(drawQueued);
  isFrameRequested = true;
}

/** @param {HTMLElement} container */
export const cancelDrawing = (container) => queue.delete(container);

/** @param {Element} element */
export const cellOf = (element) => drawnCells.get(element);

/** @param {Element} container */
const cellElements = (container) => /** @type {HTMLElement[]} */ ([...container.children]);

/**
 * @param {HTMLElement} container
 * @param {TaskCell[]} cells
 */
function reconcile(container, cells) {
  const elements = new Map(cellElements(container).map((element) => [drawnCells.get(element)?.key, element]));
  const highlighted = container.closest(".task-map")?.getAttribute("data-highlight");
  const keys = new Set(cells.map((cell) => cell.key));
  for (const [key, element] of elements) if (!keys.has(key ?? "")) element.remove();
  const hasNewCells = cells.some((cell) => !elements.has(cell.key));
  if (hasNewCells) cells.sort((a, b) => compareNames(a.name, b.name) || compareNames(a.key, b.key));
  let next = container.firstElementChild;
  for (const cell of cells) {
    const element = elements.get(cell.key) ?? createElement(cell), drawn = drawnCells.get(element);
    if (drawn?.tone !== cell.tone) element.className = `task-cell ${cell.tone}${cell.service === highlighted ? " highlighted" : ""}`;
    if (drawn?.state !== cell.state || drawn.name !== cell.name) element.setAttribute("aria-label", `${cell.name}: ${cell.state}`);
    if ((drawn?.text ?? "") !== cell.text) element.textContent = cell.text;
    drawnCells.set(element, cell);
    if (element === next) next = next.nextElementSibling;
    else if (hasNewCells) container.insertBefore(element, next);
  }
  if (!container.querySelector('[tabindex="0"]')) container.firstElementChild?.setAttribute("tabindex", "0");
}

/** @param {TaskCell} cell */
function createElement(cell) {
  const element = document.createElement("a");
  element.setAttribute("href", cell.href);
  element.setAttribute("data-service", cell.service);
  element.tabIndex = -1;
  return element;
}

/**
 * Highlights the cells of one service, or of none.
 * @param {HTMLElement} map
 * @param {string | undefined} service
 */
export function highlightService(map, service) {
  if (map.dataset.highlight === service) return;
  for (const element of map.querySelectorAll(".highlighted")) element.classList.remove("highlighted");
  if (service === undefined) {
    delete map.dataset.highlight;
    return;
  }
  map.dataset.highlight = service;
  for (const element of map.querySelectorAll(`[data-service="${CSS.escape(service)}"]`)) element.classList.add("highlighted");
}

/**
 * Returns the cell that is directly above or below another.
 * @param {HTMLElement[]} cells
 * @param {HTMLElement} from
 * @param {1 | -1} direction
 */
function cellInNextRow(cells, from, direction) {
  /** @param {HTMLElement} cell */
  const rowDistance = (cell) => direction * (cell.offsetTop - from.offsetTop);
  /** @param {HTMLElement} cell */
  const columnDistance = (cell) => Math.abs(cell.offsetLeft - from.offsetLeft);
  return cells.filter((cell) => rowDistance(cell) > 0).sort((a, b) => rowDistance(a) - rowDistance(b) || columnDistance(a) - columnDistance(b))[0];
}

/**
 * Moves the focus among the cells of a node, which together are one tab stop.
 * @param {KeyboardEvent} event
 */
export function moveFocus(event) {
  const from = /** @type {HTMLElement} */ (event.target);
  if (!drawnCells.has(from) || !from.parentElement || event.altKey || event.ctrlKey || event.metaKey) return;
  const cells = cellElements(from.parentElement), index = cells.indexOf(from);
  /** @type {Record<string, (() => HTMLElement | undefined) | undefined>} */
  const targets = {
    ArrowLeft: () => cells[index - 1], ArrowRight: () => cells[index + 1], Home: () => cells[0], End: () => cells.at(-1),
    ArrowUp: () => cellInNextRow(cells, from, -1), ArrowDown: () => cellInNextRow(cells, from, 1),
  };
  if (!targets[event.key]) return;
  event.preventDefault();
  const to = targets[event.key]?.() ?? from;
  for (const cell of cells) if (cell.tabIndex === 0) cell.tabIndex = -1;
  to.tabIndex = 0;
  to.focus();
}
