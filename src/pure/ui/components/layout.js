// The parts that every page is arranged from.

import { classes, html, useEffect } from "../lib/html.js";
import { isPending } from "../lib/resource.js";
import { href } from "../lib/router.js";
import { Icon } from "./icon.js";
import { CommandLine, Message } from "./text.js";

/** @import { Resource } from "../lib/resource.js" */
/** @import { Children, Tone } from "../types.js" */
/** @import { IconName } from "./icon.js" */

/**
 * A page with its heading, which is also the title of the tab.
 * @param {object} props
 * @param {string} props.title
 * @param {[label: string, href: string][]} [props.parents] The breadcrumb links.
 * @param {Children} [props.status] Badges beside the title.
 * @param {Children} [props.subtitle]
 * @param {Children} [props.actions]
 * @param {Children} [props.children]
 */
export function Page({ title, parents = [], status, subtitle, actions, children }) {
  useEffect(() => { document.title = `${title} · swarm`; }, [title]);
  return html`
    <div class="page">
      <div class="page-header">
        <div>
          ${parents.length > 0 && html`
            <nav class="breadcrumbs" aria-label="Breadcrumbs">${parents.map(([label, target]) => html`<a href=${target}>${label}</a>`)}</nav>`}
          <div class="row"><h1><bdi>${title}</bdi></h1>${status}</div>
          ${subtitle && html`<p class="muted">${subtitle}</p>`}
        </div>
        ${actions && html`<div class="row">${actions}</div>`}
      </div>
      ${children}
    </div>`;
}

/**
 * Links to the views of one object. A page shows them only when it has read what its heading needs: if they moved when that
 * arrives, a click would miss them.
 * @param {object} props
 * @param {string[]} props.base The path of the object's page.
 * @param {string | undefined} props.current The segment of the current tab.
 * @param {([segment: string, label: string] | false | null | undefined)[]} props.tabs The first tab has the segment "".
 */
export const Tabs = ({ base, current = "", tabs }) => html`
  <nav class="tabs" aria-label="Views">
    ${tabs.map((tab) => tab && html`<a href=${href([...base, tab[0]])} aria-current=${tab[0] === current ? "page" : undefined}>${tab[1]}</a>`)}
  </nav>`;

/**
 * A section of a page. A table in it reaches to its edges.
 * @param {{ title?: Children, actions?: Children, children?: Children }} props
 */
export const Card = ({ title, actions, children }) => html`
  <section class="card">
    ${(title || actions) && html`<div class="card-header">${title && html`<h2>${title}</h2>`}<div class="row">${actions}</div></div>`}
    ${children}
  </section>`;

/**
 * Puts its children side by side where there is room. With `hasAside`, there are two, and the second is narrow.
 * @param {{ hasAside?: boolean, children?: Children }} props
 */
export const Columns = ({ hasAside, children }) => html`<div class=${hasAside ? "columns-with-aside" : "columns"}>${children}</div>`;

/**
 * A list of names and values. Entries without a value are left out.
 * @param {{ items: [name: string, value: Children][] }} props
 */
export const Facts = ({ items }) => html`
  <dl class="facts">
    ${items.filter(([, value]) => value != null && value !== false && value !== "").map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
  </dl>`;

/**
 * A key figure. Several of them go into an element of the class `stats`.
 * @param {{ label: string, value: Children, tone?: Tone, href?: string, children?: Children }} props
 */
export const Stat = ({ label, value, tone, href: target, children }) => html`
  <${target ? "a" : "div"} class=${classes("stat", tone)} href=${target}>
    <span class="muted">${label}</span><strong>${value}</strong><span class="muted">${children}</span>
  <//>`;

/**
 * Says that there is nothing to show, and how to get something.
 * @param {{ title: string, icon?: IconName, command?: string, children?: Children }} props
 */
export const EmptyState = ({ title, icon, command, children }) => html`
  <div class="empty-state">
    ${icon && html`<${Icon} name=${icon} />`}
    <strong>${title}</strong>
    ${children && html`<div class="muted">${children}</div>`}
    ${command && html`<${CommandLine} command=${command} />`}
  </div>`;

/**
 * A problem with its cause and remedy, or a note.
 * @param {{ tone?: Tone, title?: Children, actions?: Children, children?: Children }} props
 */
export const Notice = ({ tone = "idle", title, actions, children }) => html`
  <div class="notice ${tone}">
    ${(title || actions) && html`<div class="notice-header"><strong>${title}</strong><div class="row">${actions}</div></div>`}
    ${children && html`<div class="notice-body">${children}</div>`}
  </div>`;

export const Loading = () => html`<p class="loading muted" role="status">Loading…</p>`;

/**
 * Renders the data of a resource, or why there is none. Data that could not be refreshed is marked as outdated.
 * @template Data
 * @param {{ resource: Resource<Data>, children: (data: Data) => Children }} props
 */
export function Loaded({ resource, children }) {
  if (isPending(resource)) return html`<${Loading} />`;
  const { data, error } = resource;
  const title = data !== undefined ? "This may be outdated" : { 403: "Not allowed", 404: "Not found" }[error?.status ?? 0] ?? "Not available";
  return html`
    ${error && html`<${Notice} tone="warning" title=${title}><${Message} text=${error.message} /><//>`}
    ${data !== undefined && children(data)}`;
}
