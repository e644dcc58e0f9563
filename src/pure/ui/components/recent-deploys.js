// The newest deploys of all stacks that the account may see.

import { html } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { Outcome, changesText, deployAddress, sourceText } from "../pages/stack/deploy-summary.js";
import { EmptyState, Loaded } from "./layout.js";
import { RelativeTime } from "./text.js";

/** @import { RecentDeploysResponse } from "../api-types.js" */

const SHOWN_DEPLOYS = 6;

/** @param {RecentDeploysResponse} response */
const list = ({ Deploys: deploys }) => (deploys.length === 0
  ? html`<${EmptyState} title="No deploys yet">Each deploy of a stack is recorded with its author and its changes.<//>`
  : html`
    <ol class="recent-deploys">
      ${deploys.map((deploy) => html`
        <li key=${`${deploy.Stack} ${deploy.Number}`}>
          <a href=${deployAddress(deploy.Stack, deploy.Number)}><bdi>${deploy.Stack}</bdi> #${deploy.Number}</a>
          <${Outcome} deploy=${deploy} isLatest=${deploys.find(({ Stack: stack }) => stack === deploy.Stack) === deploy} />
          <span>${changesText(deploy.Stack, deploy)}</span>
          <small class="muted"><${RelativeTime} time=${deploy.StartedAt} /> · ${[deploy.Author, sourceText(deploy)].filter(Boolean).join(" · ")}</small>
        </li>`)}
    </ol>`);

export const RecentDeploys = () => html`<${Loaded} resource=${useResource("/x/v1/deploys", { limit: SHOWN_DEPLOYS })}>${list}<//>`;
