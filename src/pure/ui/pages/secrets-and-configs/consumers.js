// What uses a secret or config, as text with links.

import { ServiceLink, StackLink, VolumeLink } from "../../components/links.js";
import { html } from "../../lib/html.js";
import { href } from "../../lib/router.js";

/** @import { Children } from "../../types.js" */
/** @import { SecretOrConfigConsumerResponse, SecretOrConfigSummary } from "../../api-types.js" */

/** @type {Record<SecretOrConfigConsumerResponse["Kind"], { name: (name: string) => Children, purpose: string, loss: string }>} */
export const CONSUMER_KINDS = {
  "service": {
    name: (name) => html`<${ServiceLink} name=${name} />`,
    purpose: "Its containers get it as a file or a variable.", loss: "its tasks can no longer start",
  },
  "previous-version": {
    name: (name) => html`<span class="linked-text">previous version of <${ServiceLink} name=${name} /></span>`,
    purpose: "A rollback of the service needs it.", loss: "the service can no longer be rolled back",
  },
  "stack-history": {
    name: (name) => html`<span class="linked-text">history of <a href=${href(["stacks", name, "history"])}>${name}</a></span>`,
    purpose: "A rollback to a recorded deployment needs it.", loss: "the deployments that used it can no longer be restored",
  },
  "volume-backups": {
    name: (name) => html`<span class="linked-text">backups of <${VolumeLink} name=${name} /></span>`,
    purpose: "It has the keys of the backup location.", loss: "scheduled backups fail",
  },
  "error-page": {
    name: (name) => html`<span class="linked-text">error page of <${ServiceLink} name=${name} /></span>`,
    purpose: "The reverse proxy shows it when the service fails.", loss: "clients get another error page",
  },
  "default-error-page": {
    name: () => html`<span class="linked-text">error page of all <a href="#/routes">routes</a></span>`,
    purpose: "The reverse proxy shows it when a service fails.", loss: "clients get the built-in error page",
  },
  "certificate": {
    name: (name) => html`<span class="linked-text">route <a href=${href(["routes"], { filter: name })}>${name}</a></span>`,
    purpose: "It has a TLS certificate for the host name.", loss: "the host name needs another certificate",
  },
  "acme": {
    name: () => html`<span>certificate orders</span>`,
    purpose: "The cluster needs it to order certificates.", loss: "certificates may no longer be renewed",
  },
  "cluster-volume": {
    name: (name) => html`<span>cluster volume ${name}</span>`,
    purpose: "The volume's CSI plugin gets it.", loss: "the volume can no longer be attached or deleted",
  },
  "git-source": {
    name: (name) => html`<span class="linked-text">git repository of <${StackLink} name=${name} /></span>`,
    purpose: "It has the credentials of the repository.", loss: "new commits are no longer deployed",
  },
};

/** @param {{ consumer: SecretOrConfigConsumerResponse }} props */
export const ConsumerName = ({ consumer }) => CONSUMER_KINDS[consumer.Kind]?.name(consumer.Name) ?? consumer.Name;

/**
 * Whether nothing needs a secret or config, not even a rollback.
 * @param {SecretOrConfigSummary} object
 */
export const isUnused = (object) => object.Consumers.length === 0 && !object.ConsumersHidden && !object.Managed;
