import { html } from "../lib/html.js";
import { Icon } from "./icon.js";

/** The search button of the top bar, with the dialog that it and Ctrl-K open. */
export const CommandPalette = () => html`<button type="button" class="search-button"><${Icon} name="search" /><span>Search</span><kbd>Ctrl K</kbd></button>`;
