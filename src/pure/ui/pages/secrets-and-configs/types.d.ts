export type SecretOrConfigKind = "secret" | "config";
