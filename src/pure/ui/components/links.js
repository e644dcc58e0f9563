// Links to the pages of the cluster's objects.

import { html } from "../lib/html.js";
import { href } from "../lib/router.js";

/** @import { Children } from "../types.js" */

/**
 * Returns a component that links to an object by its name.
 * @param {string} section The first segment of the address.
 * @returns {(props: { name: string, children?: Children }) => Children}
 */
const linkTo = (section) => ({ name, children }) => html`<a href=${href([section, name])}><bdi>${children ?? name}</bdi></a>`;

export const StackLink = linkTo("stacks");
export const ServiceLink = linkTo("services");
export const NodeLink = linkTo("nodes");
export const VolumeLink = linkTo("volumes");
export const SecretLink = linkTo("secrets");
export const ConfigLink = linkTo("configs");
/** The name of a task in an address is its ID. */
export const TaskLink = linkTo("tasks");
