/** Why a terminal session has ended: as the manager has reported it, or as the page has noticed. */
export interface TerminalEnd {
  Reason: string;
  Message: string;
}

/** Where a terminal opens. With `database`, it runs the client of the task's database in place of a shell. */
export type TerminalTarget = { task: string; container?: string; database?: boolean };
