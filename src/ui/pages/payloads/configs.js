// `#/configs` and `#/configs/NAME`.

import { html } from "../../lib/html.js";
import { PayloadPage } from "./details.js";
import { PayloadList } from "./list.js";

/** @param {import("../../types.js").PageProps} props */
export default ({ path: [name] }) => html`<${name ? PayloadPage : PayloadList} kind="config" name=${name} />`;
