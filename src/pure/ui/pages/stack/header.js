// The daily actions in the heading of a stack's page.

import { ActionButton } from "../../components/action.js";
import { Icon } from "../../components/icon.js";
import { html } from "../../lib/html.js";
import { stackDenial } from "../../lib/session.js";
import { removeAction, undoDeployAction } from "./actions.js";
import { deployAgainAction } from "./deploy-again.js";
import { checkDenial } from "./git/actions.js";
import { maintenanceAction } from "./maintenance.js";
import { hostsOf } from "./sites.js";

/** @import { Service } from "../../types.js" */
/** @import { ApiGitSource, PausedHost, StackHistoryResponse } from "../../api-types.js" */

/**
 * @param {object} props
 * @param {string} props.stack
 * @param {Service[]} props.services
 * @param {StackHistoryResponse} [props.history] Absent if it could not be read.
 * @param {ApiGitSource} [props.source]
 * @param {[address: string, url: string][]} props.sites
 * @param {PausedHost[]} props.paused
 */
export function StackActions({ stack, services, history, source, sites, paused }) {
  const denied = stackDenial(stack), reason = denied ?? (history ? null : "The stack's history could not be read.");
  // The main site tends to have the shortest address.
  const [url] = sites.map((site) => site[1]).filter(Boolean).sort((a, b) => a.length - b.length);
  const hosts = hostsOf(sites), hasFile = Boolean(history?.FilesOf);
  const deployDenial = source ? checkDenial(source) : !hasFile && services.length === 0 && "Nothing is deployed yet. Deploy the stack under File.";
  return html`
    <${ActionButton} kind="primary" disabledReason=${reason ?? deployDenial}
      action=${() => deployAgainAction({ stack, services, source, hasFile })}>Deploy again<//>
    <${ActionButton} disabledReason=${reason ?? (Number(history?.Deploys.length) < 2 && "The stack has no earlier deploy.")}
      action=${() => undoDeployAction(stack, history?.Deploys.at(-1))}>Roll back<//>
    <${ActionButton} disabledReason=${denied ?? (hosts.length === 0 && "The stack has no site. Add one under Domains.")}
      action=${() => maintenanceAction(stack, hosts, paused)}>Maintenance<//>
    ${url && html`<a class="button" href=${url} target="_blank" rel="noreferrer">Open site<${Icon} name="external" /></a>`}
    <${ActionButton} kind="quiet" disabledReason=${denied} action=${() => removeAction(stack)}>Remove stack<//>`;
}
