// The responses of `/x/v1/events` and `/x/v1/audit`.

/** An event in the stream `GET /x/v1/events`. */
export interface ClusterEvent {
  At: string;
  Kind: string;
  Action: string;
  ID: string;
  Stack: string;
  /** The name of the object, and details such as `image.old` and `image.new`. */
  Attributes: Record<string, string>;
}

/** A record of `GET /x/v1/audit`. */
export interface AuditRecord {
  Number: number;
  At: string;
  /** The account; empty for a client that was not authenticated. */
  Who: string;
  Key?: string;
  From: string;
  Manager: string;
  Action: string;
  What: string;
  Name?: string;
  Stack?: string;
  /** The changed fields. Added ones begin with `+`, removed ones with `-`. */
  Changed?: string[];
  Values?: Record<string, string>;
  Result: string;
}

/** One manager's result in `GET /x/v1/audit/verify`. */
export interface AuditVerification {
  Manager: string;
  First?: number;
  Last?: number;
  Flaws?: string[];
  /** Why the manager's copy could not be checked. */
  Error?: string;
}
