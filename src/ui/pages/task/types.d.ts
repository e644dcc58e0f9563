/** Why a terminal session has ended: as the manager has reported it, or as the page has noticed. */
export interface TerminalEnd {
  Reason: string;
  Message: string;
}
