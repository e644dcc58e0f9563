import type { StackChange } from "../../api-types.js";

/** A deploy of files. A variable that is `null` is left unset on purpose. */
export type FileChange = Extract<StackChange, { Kind: "deploy" }>;
