// The account that uses the dashboard, and what the manager says it may do. The manager checks every request again.

import { change, get, setPageSecret } from "./api.js";
import { Store } from "./store.js";

/** @import { Account, ClusterPermission, Service, ServicePermission } from "../types.js" */

/** The account. It is set before any page is rendered. */
export const account = new Store(/** @type {Account | null} */ (null));

/** Reads the account again, whose roles may have changed. */
export async function loadAccount() {
  const current = await get("/x/v1/me");
  if (JSON.stringify(current) !== JSON.stringify(account.value)) account.set(current);
}

/** @param {ClusterPermission} permission */
export const may = (permission) => account.value?.Allowed?.includes(permission) ?? false;

/** @param {string} stack */
export const mayDeployStack = (stack) => may("deploy-all") || (account.value?.DeployableStacks?.includes(stack) ?? false);

/**
 * @param {Service | undefined} service
 * @param {ServicePermission} permission
 */
export const mayOnService = (service, permission) => service?.Allowed?.includes(permission) ?? false;

/** Stores the page secret that the address contains after a login, and removes it from the address. */
export function takePageSecretFromAddress() {
  const secret = /^#login=([\w-]+)$/.exec(location.hash)?.[1];
  if (!secret) return;
  setPageSecret(secret);
  history.replaceState(null, "", location.pathname);
}

export async function logOut() {
  await change("POST", "/x/v1/logout");
  setPageSecret(null);
  location.reload();
}
