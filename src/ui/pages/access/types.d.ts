// The responses of `/x/v1/users`, `/x/v1/providers` and `/x/v1/audit/keys`.

/** A role for the whole cluster, for one stack, or for the objects with a label. */
export interface Grant {
  Role: string;
  Stack?: string | null;
  /** A label as `KEY=VALUE`. */
  Label?: string | null;
  Exec?: boolean;
}

/** A token or client certificate, without its secret. */
export interface AccountKey {
  ID: string;
  Kind: "token" | "certificate";
  From: string;
  Until: string;
  Ended: boolean;
  ExpiresSoon: boolean;
  /** Whether this dashboard is authenticated with the key. */
  Current?: boolean;
}

/** An account in `GET /x/v1/users`. */
export interface StoredAccount {
  Name: string;
  Program: boolean;
  Disabled: boolean;
  /** Whether a restore or recovery has disabled the account. */
  Suspended: boolean;
  Grants: Grant[];
  Keys: AccountKey[];
}

/** The role or account that the logins with certain claims get. */
export interface ClaimGrant {
  Claims: Record<string, string>;
  Role?: Grant;
  Account?: string;
}

/** An identity provider in `GET /x/v1/providers`. */
export interface Provider {
  Name: string;
  Issuer: string;
  Audience: string;
  Client: string;
  Scopes?: string[];
  Grants: ClaimGrant[];
  Suspended: boolean;
}

/** The response of `GET /x/v1/audit/keys`. */
export interface KeyUsage {
  Keys: Record<string, { At: string; From: string }>;
  /** The time up to which the audit log was searched, if not all of it was. */
  SearchedSince: string | null;
}

/** How clients reach the managers, in the responses that create a key or an identity provider. */
export interface ApiAccess {
  /** The CA certificate, in PEM format. */
  Root: string;
  Managers: string[];
  Port: number;
  /** Why the manager cannot open the port. */
  PortError?: string;
}

/** The only response that has a token. */
export interface IssuedToken extends ApiAccess {
  Token: string;
  Until: string;
}
