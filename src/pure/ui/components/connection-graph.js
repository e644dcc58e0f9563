// Who connects to whom, from left to right: clients outside the cluster, the reverse proxy's routes, and services.

import { useCluster } from "../lib/cluster.js";
import { plural } from "../lib/format.js";
import { classes, html, useLayoutEffect, useMemo, useRef, useState } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { href } from "../lib/router.js";
import { layOut } from "./graph/layout.js";
import { CLIENTS, connectionGraph } from "./graph/model.js";
import { Icon } from "./icon.js";
import { StatusDot } from "./status.js";

/** @import { ServiceConnectionRate, ServiceConnectionsResponse } from "../api-types.js" */
/** @import { Edge, Vertex } from "./graph/model.js" */

const POLL_INTERVAL_MS = 10000;
const BOX_HEIGHT = 52;
/** The smallest and the largest width of a box, and of the gap between two columns. */
const BOX_WIDTHS = [140, 190], GAP_WIDTHS = [36, 150];
/** The room around the drawing, for the focus ring. */
const MARGIN = 4;
/** A drawing that is too wide shrinks to this scale, and then scrolls. */
const MIN_SCALE = 0.8;
const ARROW_LENGTH = 6;
const MAX_OTHER_SERVICES = 12;

/** @type {(value: number, range: number[]) => number} */
const clamp = (value, [least, most]) => Math.floor(Math.min(most, Math.max(least, value)));

/** @param {{ vertex: Vertex, description?: string }} props */
const VertexBox = ({ vertex: { icon, name, note, tone, href: target }, description }) => html`
  <${target ? "a" : "div"} class=${classes("graph-box", `graph-${icon}`, tone)} href=${target} title=${description ?? name}>
    <${Icon} name=${icon} /><strong><bdi>${name}</bdi></strong>
    <span class="graph-note">${tone && html`<${StatusDot} tone=${tone} />`}${note}</span>
  <//>`;

/** @param {{ vertices: Vertex[], edges: Edge[] }} props */
function Drawing({ vertices, edges }) {
  const container = useRef(/** @type {HTMLElement | null} */ (null));
  const [room, setRoom] = useState(0);
  const [inspected, setInspected] = useState("");
  useLayoutEffect(() => {
    const measure = () => setRoom((container.current?.clientWidth ?? 0) - 2 * MARGIN), observer = new ResizeObserver(measure);
    if (container.current) observer.observe(container.current);
    measure();
    return () => observer.disconnect();
  }, []);
  const { boxes, paths, columnCount, height } = useMemo(
    () => layOut(vertices.map((vertex) => vertex.id), edges, { boxHeight: BOX_HEIGHT, pinned: CLIENTS }), [vertices, edges]);
  const boxWidth = clamp(room / (1.35 * columnCount - 0.35), BOX_WIDTHS), gap = clamp((room - columnCount * boxWidth) / (columnCount - 1), GAP_WIDTHS);
  const [svgWidth, svgHeight] = [columnCount * (boxWidth + gap) - gap + 2 * MARGIN, height + 2 * MARGIN];
  const scale = Math.min(1, Math.max(MIN_SCALE, (room + 2 * MARGIN) / svgWidth));
  const byId = new Map(vertices.map((vertex) => [vertex.id, vertex]));

  /** @param {(typeof paths)[number]} path */
  const drawEdge = ({ edge, points, isReversed }) => {
    const curves = points.slice(1).map(({ column, y }, index) => {
      const end = column * (boxWidth + gap), start = end - gap, middle = end - gap / 2, startY = points[index].y;
      const inset = !isReversed && index === points.length - 2 ? ARROW_LENGTH : 0;
      return `${index === 0 ? "M" : "L"}${start} ${startY}C${middle} ${startY} ${middle} ${y} ${end - inset} ${y}`;
    });
    const tip = isReversed ? points[0] : points[points.length - 1], back = isReversed ? ARROW_LENGTH : -ARROW_LENGTH;
    const isRelated = edge.from === inspected || edge.to === inspected, isBroken = edge.isFailing || byId.get(edge.to)?.tone === "bad";
    return html`
      <g key="${edge.from} ${edge.to}" class=${classes("graph-edge", edge.traffic > 0 && "active", isBroken && "broken", inspected && !isRelated && "dimmed")}>
        <title>${byId.get(edge.from)?.name} → ${byId.get(edge.to)?.name}: ${edge.description}</title>
        <path d=${curves.join("")} stroke-width=${Math.min(4, 1.3 + 0.6 * Math.log10(Math.max(1, edge.traffic)))} />
        <path class="graph-arrow" d="M${tip.column * (boxWidth + gap) + (isReversed ? boxWidth : 0)} ${tip.y}l${back} -4v8z" />
      </g>`;
  };
  /** @param {Vertex} vertex */
  const drawVertex = (vertex) => {
    const { column = 0, y = 0 } = boxes.get(vertex.id) ?? {}, enter = () => setInspected(vertex.id), leave = () => setInspected("");
    const targets = edges.filter((edge) => edge.from === vertex.id).map((edge) => `\nto ${byId.get(edge.to)?.name}: ${edge.description}`);
    return html`
      <foreignObject key=${vertex.id} x=${column * (boxWidth + gap)} y=${y - BOX_HEIGHT / 2} width=${boxWidth} height=${BOX_HEIGHT}>
        <div onPointerEnter=${enter} onPointerLeave=${leave} onFocusIn=${enter} onFocusOut=${leave}>
          <${VertexBox} vertex=${vertex} description=${vertex.name + targets.join("")} />
        </div>
      </foreignObject>`;
  };
  /** @param {Vertex} vertex */
  const columnOf = (vertex) => boxes.get(vertex.id)?.column ?? 0;
  return html`
    <div ref=${container} class="graph-drawing">
      <svg role="group" aria-label="Connections" width=${Math.floor(scale * svgWidth)} height=${Math.ceil(scale * svgHeight)}
        viewBox="${-MARGIN} ${-MARGIN} ${svgWidth} ${svgHeight}">
        ${[...paths].sort((a, b) => a.edge.traffic - b.edge.traffic).map(drawEdge)}
        ${[...vertices].sort((a, b) => columnOf(a) - columnOf(b)).map(drawVertex)}
      </svg>
    </div>`;
}

/**
 * Returns the observed connections. One that has ended is kept with a count of 0, so that short connections do not rearrange the graph.
 * @returns {ServiceConnectionRate[]}
 */
function useLinks() {
  /** @type {import("../lib/resource.js").Resource<ServiceConnectionsResponse>} */
  const { data } = useResource("/x/v1/usage/links", {}, { intervalMs: POLL_INTERVAL_MS });
  const [seen] = useState(() => /** @type {Map<string, ServiceConnectionRate>} */ (new Map()));
  return useMemo(() => {
    for (const [key, link] of seen) seen.set(key, { From: link.From, To: link.To, Count: 0 });
    for (const link of data?.Links ?? []) seen.set(`${link.From} ${link.To}`, link);
    return [...seen.values()];
  }, [data]);
}

/** @param {{ stack?: string }} props With a stack, only its services and their direct neighbours are shown. */
export function ConnectionGraph({ stack }) {
  const { services, health } = useCluster(), links = useLinks();
  const routes = useResource("/x/v1/routes", {}, { intervalMs: POLL_INTERVAL_MS }).data?.Routes;
  const { connected, edges, others } = useMemo(() => connectionGraph(services, { routes: routes ?? [], links, stack }), [services, health, routes, links, stack]);
  const omitted = others.length - MAX_OTHER_SERVICES;
  return html`
    <div class="connection-graph stacked">
      ${edges.length > 0 && html`
        <${Drawing} vertices=${connected} edges=${edges} />
        <div class="graph-legend muted"><span class="active">traffic</span><span>no traffic now</span></div>`}
      ${others.length > 0 && html`
        ${edges.length > 0 ? html`<h3 class="muted">Other services</h3>`
          : html`<p class="muted">No connections yet. Traffic, routes, published ports and <code>depends_on</code> are drawn here.</p>`}
        <div class="graph-others">${others.slice(0, MAX_OTHER_SERVICES).map((vertex) => html`<${VertexBox} key=${vertex.id} vertex=${vertex} />`)}</div>`}
      ${omitted > 0 && html`<a href=${href(["services"], { filter: stack })}>${plural(omitted, "more service")}</a>`}
    </div>`;
}
