// The first tab of a stack: its services, their connections, and its git repository.

import { ActionButton } from "../../components/action.js";
import { ConnectionGraph } from "../../components/connection-graph.js";
import { Card, EmptyState } from "../../components/layout.js";
import { ServiceLink } from "../../components/links.js";
import { Badge, StatusDot } from "../../components/status.js";
import { Table } from "../../components/table.js";
import { Message } from "../../components/text.js";
import { shortImage } from "../../lib/format.js";
import { isTroubled, problemText, serviceHealth, serviceTone } from "../../lib/health.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { kindOf, taskCounts } from "../../lib/service-summary.js";
import { stackDenial } from "../../lib/session.js";
import { addDatabaseAction } from "./forms/database.js";
import { imageAction } from "./forms/image.js";
import { GitCard } from "./git.js";

/** @import { Column } from "../../components/table.js" */
/** @import { Service } from "../../types.js" */
/** @import { ApiGitSource } from "../../api-types.js" */

/** @param {Service} service */
const reasonOf = (service) => problemText(serviceHealth(service)) || service.Reason;

/** @type {Column<Service>[]} */
const COLUMNS = [
  { label: "Service", sortBy: (service) => service.Name, cell: (service) => html`<${StatusDot} tone=${serviceTone(service)} /><${ServiceLink} name=${service.Name} />` },
  {
    label: "Tasks",
    cell: (service) => html`
      ${taskCounts(service)} ${kindOf(service) !== "replicated" && html`<${Badge}>${kindOf(service)}<//>`}
      ${reasonOf(service) && html`<div class="service-problem toned ${serviceTone(service)}"><${Message} text=${reasonOf(service)} /></div>`}`,
  },
  { label: "Image", isSecondary: true, cell: (service) => html`<code>${shortImage(service.Image)}</code>` },
  {
    label: "Change image",
    hidesLabel: true,
    cell: ({ Stack: stack, Name: name }) => stack && html`
      <${ActionButton} label=${`Change image of ${name}`} disabledReason=${stackDenial(stack)} action=${() => imageAction(stack, name)}>Change image<//>`,
  },
  { label: "Logs", hidesLabel: true, cell: (service) => html`<a href=${href(["services", service.Name, "logs"])} aria-label=${`Logs of ${service.Name}`}>Logs</a>` },
];

/** @param {{ stack: string, services: Service[], source?: ApiGitSource }} props */
export function ServicesTab({ stack, services, source }) {
  /** @param {Service} service */
  const rank = (service) => (isTroubled(serviceTone(service)) ? 0 : 1);
  const add = services.length > 0 && html`<${ActionButton} disabledReason=${stackDenial(stack)} action=${() => addDatabaseAction(stack)}>Add database<//>`;
  const empty = html`<${EmptyState} icon="service" title="This stack has no services">${!source && "Its history shows what happened to its deploys."}<//>`;
  return html`
    ${source && html`<${GitCard} source=${source} />`}
    <${Card} title="Services" actions=${add}>
      <${Table} label="Services" columns=${COLUMNS} rows=${[...services].sort((a, b) => rank(a) - rank(b))} empty=${empty}
        rowKey=${(/** @type {Service} */ service) => service.ID} />
    <//>
    ${services.length > 0 && html`<${Card} title="Connections"><${ConnectionGraph} stack=${stack} /><//>`}`;
}
