// `#/configs` and `#/configs/NAME`.

import { html } from "../../lib/html.js";
import { SecretOrConfigPage } from "./details.js";
import { SecretOrConfigList } from "./list.js";

/** @param {import("../../types.js").PageProps} props */
export default ({ path: [name] }) => html`<${name ? SecretOrConfigPage : SecretOrConfigList} kind="config" name=${name} />`;
