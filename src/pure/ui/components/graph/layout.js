// A layered layout for a directed graph (Sugiyama's method): edges point to the right, and pass between the boxes.

/**
 * @typedef {object} Placement A vertex, or the point at which a long edge crosses a column.
 * @property {number} column
 * @property {number} y The vertical centre.
 * @property {number} height
 * @property {Placement[]} left The neighbours in the previous column.
 * @property {Placement[]} right The neighbours in the next column.
 */

/** @typedef {{ from: string, to: string }} DirectedEdge */

const VERTICAL_GAP = 22;
const SWEEPS = 6;

/**
 * Returns the vertices in topological order. In a cycle, one edge points backwards in it.
 * @param {string[]} vertices
 * @param {DirectedEdge[]} edges
 */
function topologicalOrder(vertices, edges) {
  /** @type {string[]} */
  const order = [];
  const visited = new Set();
  /** @param {string} vertex */
  const visit = (vertex) => {
    if (visited.has(vertex)) return;
    visited.add(vertex);
    for (const edge of edges) if (edge.from === vertex) visit(edge.to);
    order.unshift(vertex);
  };
  vertices.forEach(visit);
  return order;
}

/**
 * Puts each vertex to the right of its clients, and a vertex without clients next to its nearest target.
 * @param {string[]} order
 * @param {DirectedEdge[]} edges They all point forwards in the order.
 * @param {string} pinned The vertex that stays in the first column.
 */
function assignColumns(order, edges, pinned) {
  /** @type {Map<string, number>} */
  const columns = new Map();
  /** @param {string} vertex */
  const columnOf = (vertex) => columns.get(vertex) ?? 0;
  const first = order.includes(pinned) ? 1 : 0;
  for (const vertex of order) {
    columns.set(vertex, Math.max(vertex === pinned ? 0 : first, ...edges.filter((edge) => edge.to === vertex).map((edge) => columnOf(edge.from) + 1)));
  }
  for (const vertex of order.filter((it) => it !== pinned && !edges.some((edge) => edge.to === it))) {
    const targets = edges.filter((edge) => edge.from === vertex).map((edge) => columnOf(edge.to));
    if (targets.length > 0) columns.set(vertex, Math.min(...targets) - 1);
  }
  return columnOf;
}

/** @param {number[]} values */
const mean = (values) => values.reduce((sum, value) => sum + value, 0) / values.length;

/**
 * Sorts a column by the wanted positions, and moves its members as little as possible to keep them apart.
 * @param {Placement[]} column
 * @param {(member: Placement) => number} wantedY
 */
function arrange(column, wantedY) {
  const wanted = new Map(column.map((member) => [member, wantedY(member)]));
  column.sort((a, b) => (wanted.get(a) ?? 0) - (wanted.get(b) ?? 0));
  /** @type {number[][]} Runs of members that touch, each with the offsets from a tightly packed column that its members want. */
  const runs = [];
  let packedY = 0;
  for (const member of column) {
    member.y = packedY + member.height / 2;
    packedY += member.height + VERTICAL_GAP;
    let run = [(wanted.get(member) ?? 0) - member.y];
    while (runs.length > 0 && mean(runs[runs.length - 1]) > mean(run)) run = [...runs.pop() ?? [], ...run];
    runs.push(run);
  }
  runs.flatMap((run) => run.map(() => mean(run))).forEach((offset, index) => { column[index].y += offset; });
}

/**
 * Moves the drawing to the top, and closes the empty bands that unconnected parts leave between them.
 * @param {Placement[]} members
 */
function removeEmptyBands(members) {
  /** @param {Placement} member */
  const top = (member) => member.y - member.height / 2;
  const spans = members.map((member) => ({
    member, start: top(member), end: Math.max(member.y + member.height / 2, ...[...member.left, ...member.right].map((it) => it.y)),
  })).sort((a, b) => a.start - b.start);
  let shift = spans[0]?.start ?? 0, covered = shift;
  for (const { member, start, end } of spans) {
    shift += Math.max(0, start - covered - VERTICAL_GAP);
    covered = Math.max(covered, end);
    member.y = Math.round(member.y - shift);
  }
}

/**
 * @template {DirectedEdge} Edge
 * @param {string[]} vertices
 * @param {Edge[]} edges Without loops.
 * @param {{ boxHeight: number, pinned: string }} options `pinned` is alone in the first column, if it is a vertex.
 * @returns {{ boxes: Map<string, Placement>, paths: { edge: Edge, points: Placement[], isReversed: boolean }[], columnCount: number,
 *   height: number }} The points of a path go from left to right.
 */
export function layOut(vertices, edges, { boxHeight, pinned }) {
  const order = topologicalOrder(vertices, edges);
  const forward = edges.map(({ from, to }) => (order.indexOf(from) < order.indexOf(to) ? { from, to } : { from: to, to: from }));
  const columnOf = assignColumns(order, forward, pinned);
  /** @type {Placement[][]} */
  const columns = Array.from({ length: Math.max(0, ...vertices.map(columnOf)) + 1 }, () => []);
  /** @type {(column: number, height: number) => Placement} */
  const place = (column, height) => columns[column][columns[column].push({ column, height, y: 0, left: [], right: [] }) - 1];
  const boxes = new Map(vertices.map((vertex) => [vertex, place(columnOf(vertex), boxHeight)]));
  const paths = forward.map(({ from, to }, index) => {
    const crossings = Array.from({ length: columnOf(to) - columnOf(from) - 1 }, (_, step) => place(columnOf(from) + 1 + step, 0));
    const points = [boxes.get(from) ?? [], crossings, boxes.get(to) ?? []].flat();
    points.slice(1).forEach((point, before) => { point.left.push(points[before]); points[before].right.push(point); });
    return { edge: edges[index], points, isReversed: from !== edges[index].from };
  });

  /** @type {(member: Placement, neighbours: Placement[]) => number} */
  const barycentre = (member, neighbours) => (neighbours.length > 0 ? mean(neighbours.map((it) => it.y)) : member.y);
  for (const column of columns) arrange(column, () => 0);
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    for (const column of columns) arrange(column, (member) => barycentre(member, member.left));
    for (const column of [...columns].reverse()) arrange(column, (member) => barycentre(member, member.right));
  }
  for (const column of [...columns].reverse()) arrange(column, (member) => barycentre(member, [...member.left, ...member.right]));
  const all = columns.flat();
  removeEmptyBands(all);
  return { boxes, paths, columnCount: columns.length, height: Math.max(0, ...all.map((it) => it.y + it.height / 2)) };
}
