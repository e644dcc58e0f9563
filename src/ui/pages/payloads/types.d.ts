// The responses of `/x/v1/secrets` and `/x/v1/configs`. In the code, "payload" means a secret or a config.

export type PayloadKind = "secret" | "config";

/** Something that uses a secret or config. */
export interface Consumer {
  Kind: "service" | "previous-version" | "stack-history" | "volume-backups" | "error-page" | "default-error-page" | "certificate" | "acme" | "git-source" | "cluster-volume";
  Name: string;
  /** Whether the consumer would stop working at once without the secret or config. */
  Current: boolean;
}

/** A row of the list of secrets or configs. */
export interface Payload {
  ID: string;
  Name: string;
  Stack: string;
  CreatedAt: string;
  Shared: boolean;
  /** Whether the cluster creates and removes the secret by itself. */
  Managed: boolean;
  Consumers: Consumer[];
  /** Whether there may be consumers that the account may not see. */
  ConsumersHidden: boolean;
}

/** One secret or config. */
export interface PayloadDetails extends Payload {
  Labels: Record<string, string>;
  Template: boolean;
  Removal: "possible" | "needs-force" | "in-use" | "forbidden";
  /** The content of a config, if the account may read it. `Text` is `null` for binary data. */
  Content?: { Bytes: number; Text: string | null };
}
