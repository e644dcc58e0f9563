import { Page } from "../../components/layout.js";
import { html } from "../../lib/html.js";

/** @param {import("../../types.js").PageProps} props */
export default ({ path }) => html`<${Page} title="payloads/configs">${path.join("/")}<//>`;
