/** The requests of the last minute. `Statuses` counts the responses from 1xx to 5xx. */
export interface RequestMetrics { Requests: number; Statuses: number[]; P95Microseconds: number }

export interface RouteBackend {
  Name: string;
  /** The number of ready tasks; for the dashboard, of managers. */
  Tasks: number;
  /** A canary's percentage of the clients. */
  Share: number | null;
  LastMinute: RequestMetrics;
}

export interface RouteCertificate {
  Names: string[];
  Until: string | null;
  State: "valid" | "ordering" | "not ordered" | "failed";
  Error: string;
  NextTry: string | null;
}

export interface Route {
  Name: string;
  Service: string;
  Addresses: string[];
  HTTP: boolean;
  HTTPS: boolean;
  Services: RouteBackend[];
  Certificate: RouteCertificate | null;
  /** The responses that the reverse proxy has generated itself. */
  Unanswered: RequestMetrics;
}

export interface RouteLabelProblem { Service: string; Label: string; Text: string; DropsRoute: boolean }

/** The response to `GET /x/v1/routes`. */
export interface RouteList { Routes: Route[]; Notes: RouteLabelProblem[] }
