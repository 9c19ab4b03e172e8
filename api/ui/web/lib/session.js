// Who is logged in, and which tenant the page shows.

import { parameters, ROOT } from "./address.js";
import { request } from "./api.js";

/**
 * @typedef {object} Session
 * @property {string | null} token the name of the token
 * @property {string} [user] signed in by a proxy
 * @property {boolean} canLogOut
 * @property {string | null} tenant the tenant of requests that name none
 * @property {string[]} tenants those that may be read
 * @property {string | null} tenantWithTraces one of them of which the node has seen traces
 * @property {boolean} allTenants whether the policy and the cluster may be read too
 * @property {number} otlpGrpcPort
 * @property {number} otlpHttpPort
 */

/**
 * Asked once a page, without the tenant of the address, which the token may not allow.
 * @type {Promise<Session>}
 */
export const asked = request(`${ROOT}/v1/session`);

/** `null` if the node did not tell. The page's own requests then show the reason. */
export const session = asked.catch(() => null);

/**
 * The tenant that the page shows: that of its address, else that of the token, else the first one.
 * @param {Session} known
 */
export function tenantOf(known) {
  return parameters().get("tenant") || (known.tenant ?? known.tenants[0] ?? "");
}

/**
 * Whether nobody has set up tokens or tenants, as far as the page can see. Addresses then need no tenant.
 * @param {Session} known
 */
export function isPlain(known) {
  return !(known.token ?? known.user) && known.tenant !== null && known.tenants.length === 1;
}
