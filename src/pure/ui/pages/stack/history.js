// The list of a stack's deploys.

import { ActionButton } from "../../components/action.js";
import { EmptyState } from "../../components/layout.js";
import { Table } from "../../components/table.js";
import { RelativeTime } from "../../components/text.js";
import { html } from "../../lib/html.js";
import { stackDenial } from "../../lib/session.js";
import { rollbackAction } from "./actions.js";
import { Outcome, changesText, deployAddress, sourceText } from "./deploy-summary.js";

/** @import { Column } from "../../components/table.js" */
/** @import { DeploySummary } from "../../api-types.js" */

/**
 * The button that returns a stack to a deploy, unless the deploy is the running state.
 * @param {{ stack: string, deploy: DeploySummary, isLatest: boolean }} props
 */
export const RollbackButton = ({ stack, deploy, isLatest }) => !isLatest && html`
  <${ActionButton} disabledReason=${stackDenial(stack)}
    action=${() => rollbackAction(stack, deploy)} label=${`Roll back to #${deploy.Number}`}>Roll back<//>`;

/** @param {{ stack: string, deploys: DeploySummary[] }} props */
export function HistoryTable({ stack, deploys }) {
  const latest = deploys.at(-1);
  /** @type {Column<DeploySummary>[]} */
  const columns = [
    { label: "Deploy", cell: (deploy) => html`<a href=${deployAddress(stack, deploy.Number)}>#${deploy.Number} ${changesText(stack, deploy)}</a>` },
    { label: "Outcome", cell: (deploy) => html`<${Outcome} deploy=${deploy} isLatest=${deploy === latest} />` },
    { label: "When", cell: (deploy) => html`<${RelativeTime} time=${deploy.StartedAt} />`, isSecondary: true },
    { label: "Who", cell: (deploy) => deploy.Author, isSecondary: true },
    { label: "Source", cell: sourceText, isSecondary: true },
    { label: "Actions", hidesLabel: true, isNumeric: true, cell: (deploy) => html`<${RollbackButton} stack=${stack} deploy=${deploy} isLatest=${deploy === latest} />` },
  ];
  const empty = html`<${EmptyState} icon="activity" title="No deploys yet">The cluster keeps the last ten deploys of each stack.<//>`;
  return html`<${Table} label="Deploys" columns=${columns} rows=${[...deploys].reverse()} empty=${empty} rowKey=${(/** @type {DeploySummary} */ deploy) => deploy.Number} />`;
}
