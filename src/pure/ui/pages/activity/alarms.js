// The active alarms and firing alerts. Each links to the pages on which it can be looked into.

import { AlarmNotice } from "../../components/alarm.js";
import { Card, Loading } from "../../components/layout.js";
import { StatusDot } from "../../components/status.js";
import { findByName, useCluster, useConnection } from "../../lib/cluster.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Cluster } from "../../lib/cluster.js" */
/** @import { StatusAlarm } from "../../api-types.js" */

/**
 * Returns the pages on which an alarm can be looked into.
 * @param {StatusAlarm} alarm
 * @param {Cluster} state
 * @returns {([label: string, path: string[]] | false | "" | undefined)[]}
 */
function relatedPages({ Name, Subject, Service }, { nodes }) {
  const lastPart = Subject.split("/").at(-1) ?? "", isAboutGit = Name.startsWith("git-");
  const node = !Service && findByName(nodes, Name === "alert" ? lastPart : Subject);
  return [
    isAboutGit && [`Stack ${Subject}`, ["stacks", Subject]],
    !isAboutGit && Service && [`Service ${Service}`, ["services", Service]],
    node && [`Node ${node.Name}`, ["nodes", node.Name]],
    ["volume-backup", "copy-old", "failed-over", "failover-unready"].includes(Name) && [`Volume ${lastPart}`, ["volumes", lastPart]],
    (Name.startsWith("route-") || Name === "certificate-missing") && ["Routes", ["routes"]],
    Name === "access-suspended" && ["Accounts", ["access"]],
  ];
}

export function Alarms() {
  const { status, isStale } = useConnection(), state = useCluster();
  if (!status) return isStale ? null : html`<${Loading} />`;
  if (status.Alarms.length === 0) {
    return html`<${Card}><p class="row"><${StatusDot} tone=${isStale ? "idle" : "good"} />No alarm is active, and no alert is firing.</p><//>`;
  }
  return html`
    <section class="stacked" aria-label="Active alarms">
      ${status.Alarms.map((alarm) => html`
        <${AlarmNotice} key="${alarm.Name}/${alarm.Subject}" alarm=${alarm} subject=${alarm.Subject}
          links=${relatedPages(alarm, state).map((page) => page && html`<a class="button" href=${href(page[1])}>${page[0]}</a>`)} />`)}
    </section>`;
}
