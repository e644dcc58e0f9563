// The account that uses the dashboard, and what the manager says it may do. The manager checks every request again.

import { ApiError, change, get, loginRequired, setPageSecret } from "./api.js";
import { Store } from "./store.js";

/** @import { CallerResponse, ClusterPermission, ServicePermission } from "../api-types.js" */
/** @import { Service } from "../types.js" */

const RETURN_ADDRESS_KEY = "swarm-return-address";

/** The account. It is set before any page is rendered. */
export const account = new Store(/** @type {CallerResponse | null} */ (null));

/** Reads the account again, whose roles may have changed. An account that has no role left ends the session. */
export async function loadAccount() {
  const current = await get("/x/v1/me").catch((error) => {
    if (error instanceof ApiError && error.status === 403) loginRequired.set({ reason: error.message });
    throw error;
  });
  if (JSON.stringify(current) !== JSON.stringify(account.value)) account.set(current);
}

/** @param {ClusterPermission} permission */
export const may = (permission) => account.value?.Allowed?.includes(permission) ?? false;

/** @param {string} stack */
export const mayDeployStack = (stack) => may("deploy-all") || (account.value?.DeployableStacks?.includes(stack) ?? false);

export const mayDeployAnyStack = () => may("deploy-all") || Boolean(account.value?.DeployableStacks?.length);

/**
 * @param {Service | undefined} service
 * @param {ServicePermission} permission
 */
export const mayOnService = (service, permission) => service?.Allowed?.includes(permission) ?? false;

/** @param {string} role */
const missingRole = (role) => `This needs the role ${role}. An admin can grant it under Access.`;

/** @type {Record<ClusterPermission, string>} */
const ROLES = { "see-all": "viewer for all stacks", "deploy-all": "deployer for all stacks", operate: "operator", administer: "admin" };

/**
 * Returns why the account lacks a permission, or `null` if it has it.
 * @param {ClusterPermission} permission
 */
export const denial = (permission) => (may(permission) ? null : missingRole(ROLES[permission]));

/**
 * Returns why the account may not change a stack, or `null` if it may.
 * @param {string | null | undefined} stack None stands for the objects outside all stacks.
 */
export function stackDenial(stack) {
  if (!stack) return denial("deploy-all");
  return mayDeployStack(stack) ? null : missingRole(`deployer for the stack ${stack}`);
}

/**
 * Returns why the account may not change a service, or `null` if it may.
 * @param {Service | undefined} service
 */
export const serviceDenial = (service) => (mayOnService(service, "deploy") ? null : stackDenial(service?.Stack) ?? missingRole("admin"));

/**
 * Returns why the account may not change a node, or `null` if it may.
 * @param {{ MayUpdate: boolean }} node
 */
export const nodeDenial = (node) => (node.MayUpdate ? null : denial("operate") ?? missingRole("admin"));

/** Saves the current address, to which the tab returns after a login at an identity provider. */
export const saveReturnAddress = () => sessionStorage.setItem(RETURN_ADDRESS_KEY, location.hash);

/** Stores the page secret that the address contains after a login, and goes to the address from before the login. */
export function takePageSecretFromAddress() {
  const secret = /^#login=([\w-]+)$/.exec(location.hash)?.[1];
  if (!secret) return;
  setPageSecret(secret);
  const hash = sessionStorage.getItem(RETURN_ADDRESS_KEY) ?? "";
  sessionStorage.removeItem(RETURN_ADDRESS_KEY);
  history.replaceState(null, "", location.pathname + hash);
  dispatchEvent(new HashChangeEvent("hashchange"));
}

export async function logOut() {
  await change("POST", "/x/v1/logout");
  setPageSecret(null);
  location.reload();
}
