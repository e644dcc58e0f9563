// The tab with the domains that the reverse proxy serves for a stack.

import { ActionButton } from "../../components/action.js";
import { Card, EmptyState, Loaded } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { Badge, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { ExternalLink } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { useResource } from "../../lib/resource.js";
import { summarizeRoute, urlOf } from "../../lib/route-summary.js";
import { stackDenial } from "../../lib/session.js";
import { addDomainAction, editDomainsAction, removeDomainsAction } from "./forms/domain.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service } from "../../types.js" */
/** @import { ListedRoute } from "../../api-types.js" */

/** @typedef {{ name: string, routes: ListedRoute[] }} RoutedService */

/** @param {{ route: ListedRoute }} props */
function Domain({ route }) {
  const { tone, label } = summarizeRoute(route);
  return route.Addresses.map((address) => html`
    <div class="row stack-domain" key=${address}>
      <span><${StatusDot} tone=${tone} /><${ExternalLink} url=${urlOf(route, address) ?? ""}>${address}<//></span>
      <${Badge}>${route.HTTPS ? "HTTPS" : "HTTP"}<//>
      ${route.HasPassword && html`<${Badge}>password<//>`}
      ${route.HasRedirect && html`<${Badge}>redirect<//>`}
      ${label && html`<${Badge} tone=${tone}>${label}<//>`}
    </div>`);
}

/** @param {{ stack: string, services: Service[] }} props */
export function DomainsTab({ stack, services }) {
  const resource = useResource("/x/v1/routes"), denial = stackDenial(stack);
  /** @type {Column<RoutedService>[]} */
  const columns = [
    { label: "Domain", cell: ({ routes }) => routes.map((route) => html`<${Domain} route=${route} />`) },
    { label: "Service", isSecondary: true, cell: ({ name }) => html`<${ServiceLink} name=${name} />` },
    {
      label: "Actions",
      hidesLabel: true,
      cell: ({ name }) => html`
        <div class="row domain-actions">
          <${ActionButton} label=${`Edit the domains of ${name}`} disabledReason=${denial} action=${() => editDomainsAction(stack, name)}>Edit<//>
          <${ActionButton} label=${`Remove the domains of ${name}`} disabledReason=${denial} action=${() => removeDomainsAction(stack, name)}>Remove<//>
        </div>`,
    },
  ];
  const empty = html`<${EmptyState} icon="route" title="This stack has no domain">A domain makes a service reachable from the web, with HTTPS.<//>`;
  /** @param {{ Routes: ListedRoute[] }} data */
  const table = ({ Routes: all }) => {
    const routes = [...all].sort((a, b) => Number(a.HasRedirect) - Number(b.HasRedirect));
    const rows = services.map(({ Name: name }) => ({ name, routes: routes.filter((route) => route.Service === name) })).filter((row) => row.routes.length > 0);
    return html`<${Table} label="Domains" columns=${columns} rows=${rows} empty=${empty} rowKey=${(/** @type {RoutedService} */ row) => row.name} />`;
  };
  const add = html`<${ActionButton} kind="primary" disabledReason=${denial} action=${() => addDomainAction(stack)}>Add domain<//>`;
  return html`<${Card} title="Domains" actions=${add}><${Loaded} resource=${resource}>${table}<//><//>`;
}
