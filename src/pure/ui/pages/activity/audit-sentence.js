// An audit record as a sentence, such as "anna updated the service shop_web".

import { Badge } from "../../components/status.js";
import { html } from "../../lib/html.js";
import { ObjectLink } from "./object-link.js";

/** @import { AuditRecordResponse } from "../../api-types.js" */

/** @type {Record<string, [infinitive: string, past: string]>} */
const VERBS = {
  "admit": ["submit a spec for", "submitted a spec for"],
  "ask": ["send a request to", "sent a request to"],
  "attach": ["attach to", "attached to"],
  "backup": ["back up", "backed up"],
  "change": ["change", "changed"],
  "check": ["check", "checked"],
  "copy": ["copy data of", "copied data of"],
  "create": ["create", "created"],
  "deploy": ["deploy", "deployed"],
  "download": ["download", "downloaded"],
  "exec": ["run a command in", "ran a command in"],
  "follow": ["set up", "set up"],
  "keys": ["create a key for", "created a key for"],
  "load": ["load data into", "loaded data into"],
  "logs": ["read the logs of", "read the logs of"],
  "move": ["move", "moved"],
  "pause": ["pause", "paused"],
  "port-forward": ["forward a port of", "forwarded a port of"],
  "push": ["push", "pushed"],
  "remove": ["remove", "removed"],
  "restart": ["restart", "restarted"],
  "restore": ["restore", "restored"],
  "resume": ["resume", "resumed"],
  "rollback": ["roll back", "rolled back"],
  "run": ["run a one-off task of", "ran a one-off task of"],
  "scale": ["scale", "scaled"],
  "see": ["read", "read"],
  "snapshot": ["take a snapshot of", "took a snapshot of"],
  "start": ["start", "started"],
  "stop": ["stop", "stopped"],
  "test": ["test", "tested"],
  "untag": ["untag", "untagged"],
  "update": ["update", "updated"],
  "verify": ["verify a backup of", "verified a backup of"],
  "webhook": ["change the webhook of", "changed the webhook of"],
};

/** @type {Record<string, string>} The kinds of object that have another name in a sentence. */
export const NOUNS = {
  "admission-webhook": "admission webhook", "audit": "audit log", "git-source": "git source", "provider": "identity provider",
  "swarm": "cluster", "user": "account",
};

/** @type {Record<string, string>} */
export const OUTCOMES = { done: "done", begun: "started", failed: "failed", refused: "refused", lost: "records lost" };

/** @type {Record<string, (value: string) => string>} The verbs for the changes of an account or provider, by their first word. */
const ACCESS_VERBS = {
  "+Grant": (grant) => `granted “${grant}” to`, "-Grant": (grant) => `revoked “${grant}” from`,
  "+Key": (id) => `created the key ${id} for`, "-Key": (id) => `removed the key ${id} of`,
  "+Disabled": () => "disabled", "-Disabled": () => "enabled",
};

/**
 * Whether an action gets a second record when it ends.
 * @param {AuditRecordResponse} record
 */
export const hasOutcomeRecord = ({ What, Action }) => What === "volume" && Action !== "create";

/**
 * Returns the verb for a record whose only change is a role, a key or the state of an account.
 * @param {AuditRecordResponse} record
 */
function accessVerbOf({ What, Changed = [], Result }) {
  if (!["user", "provider"].includes(What) || Changed.length !== 1 || Result !== "done") return undefined;
  const [word = "", ...rest] = Changed.join("").split(" ");
  return ACCESS_VERBS[word]?.(rest.join(" "));
}

/** @param {{ record: AuditRecordResponse }} props */
export function AuditSentence({ record }) {
  const { Who, Action, What, Name, Result, Manager } = record;
  if (Result === "lost") return html`<span>The manager ${Manager} has lost audit records</span>`;
  const isRefused = Result === "refused", who = html`<bdi class="object-name">${Who || "An unknown client"}</bdi>`;
  if (Action === "login") return html`<span>${who} ${isRefused ? "failed to log in" : "logged in"}</span>`;
  const [infinitive, past] = VERBS[Action] ?? [`request “${Action}” for`, `requested “${Action}” for`];
  const name = Name && html` <${ObjectLink} kind=${What} name=${Name} isRemoved=${Action === "remove" && !isRefused} />`;
  const attempt = { refused: "was not allowed", failed: "failed", begun: hasOutcomeRecord(record) && "began" }[Result];
  return html`<span>${who} ${attempt ? `${attempt} to ${infinitive}` : accessVerbOf(record) ?? past} the ${NOUNS[What] ?? What}${name}</span>`;
}

/** @param {{ record: AuditRecordResponse }} props */
export const AuditOutcome = ({ record: { Result } }) => (["failed", "refused", "lost"].includes(Result)
  ? html`<${Badge} tone="warning">${OUTCOMES[Result]}<//>` : html`<span class="muted">${OUTCOMES[Result] ?? Result}</span>`);

/**
 * Returns the changes that a record's sentence does not name, such as `Replicas: 3` or `added Env.MODE`.
 * @param {AuditRecordResponse} record
 */
export function changesOf(record) {
  const { Changed = [], Values = {} } = record;
  if (accessVerbOf(record)) return [];
  const named = Changed.filter((field) => !Object.hasOwn(Values, field.replace(/^[+-]/, "")));
  return [
    ...Object.entries(Values).map(([field, value]) => `${field}: ${value}`),
    ...named.map((field) => (/^[+-]/.test(field) ? `${field.startsWith("+") ? "added" : "removed"} ${field.slice(1)}` : `changed ${field}`)),
  ];
}
