import type { ServiceAction } from "../../api-types.js";

export type ActionKind = ServiceAction["Kind"];
