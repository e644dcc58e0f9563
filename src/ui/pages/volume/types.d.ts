// The responses below /x/v1/volumes, and of /x/v1/backups. This file is not served.

import type { Alarm } from "../../types.js";

/** One node's copy of a volume in `GET /x/v1/volumes`. */
export interface VolumeCopy {
  Node: string;
  Hostname: string;
  Name: string;
  /** The replicas whose data the copy holds, such as `shop_db.1`. */
  Services: string[];
  LastUse: string | null;
  State: string;
  /** `current`, `standby`, `superseded` or `incomplete`; `null` if the cluster does not track the data. */
  Standing: string | null;
  AsOf?: string;
  Backup?: { Last: string | null; Error: string };
  /** The standby copy that is kept up to date. `Every` is in seconds. */
  Copy?: { Node: string | null; Every: number; Of: string | null; Error: string };
  Size?: number | null;
  BackupSchedule?: { Schedule: string; TimeZone: string; Next: string | null; Destination: string; Keep: string; Kind: string; Encrypted: boolean };
  Alarms?: Alarm[];
}

/** The response of `GET /x/v1/volumes/NAME/details`. */
export interface VolumeDetails {
  Copies: VolumeCopy[];
  MountedBy: { Service: string; ReadOnly: boolean }[];
  LabelledBackupLocation: string | null;
  StackBackupLocations: string[];
  BackupRefusal: string | null;
}

export interface VolumeBackup {
  Name: string;
  Path: string;
  Time: string;
  Size: number;
  Kind: string;
  Node: string | null;
  DataSet: string | null;
  Current: boolean;
}

/** The response of `GET /x/v1/volumes/NAME/backups`. */
export interface VolumeBackupList {
  Location: string;
  ListedBy: string;
  Backups: VolumeBackup[];
}

/** A line of the response to `POST /x/v1/volumes/NAME/backup`. */
export interface BackupStep {
  Step: string;
  Message?: string;
  File?: string;
  Bytes?: number;
  Error?: string;
}

/** A file in `GET /x/v1/backups`. A damaged one has an error and no summary. */
export interface ClusterBackupFile {
  Name: string;
  Size: number;
  Created?: string;
  Services?: number;
  Error: string;
}
