// The name of the object that an event or an audit record is about, with a link if the object has a page.

import { cluster, findByName } from "../../lib/cluster.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/**
 * @param {string} kind
 * @param {string} name
 * @returns {string[] | false | undefined} The path of the object's page.
 */
function pathOf(kind, name) {
  const { services, nodes } = cluster.value;
  switch (kind) {
    case "service": case "task": case "container": {
      // The name of a task is that of its service, followed by a dot and its slot.
      const service = findByName(services, name) ?? findByName(services, name.split(".")[0] ?? "");
      return service && ["services", service.Name];
    }
    case "node": return findByName(nodes, name) && ["nodes", name];
    case "stack": case "git-source": return ["stacks", name];
    case "secret": case "config": case "volume": return [`${kind}s`, name];
    case "user": return !name.includes(":") && ["access", "accounts", name];
    case "provider": return ["access", "providers"];
    default: return false;
  }
}

/** @param {{ kind: string, name: string, isRemoved?: boolean }} props */
export function ObjectLink({ kind, name, isRemoved }) {
  const path = !isRemoved && pathOf(kind, name);
  return path ? html`<a href=${href(path)}><bdi>${name}</bdi></a>` : html`<bdi class="object-name">${name}</bdi>`;
}
