// In the code, "payload" means a secret or a config.

export type PayloadKind = "secret" | "config";
