// The frame of all pages: the links, the search box, the tenant and the login at the top.

import { address, here, loginAddress, parameters, ROOT, setParameters } from "./address.js";
import { holdRequests, logIn, message, needsLogin, request } from "./api.js";
import { byId, element, fill, foreign, notify, oneLine } from "./dom.js";
import { startFinder } from "./finder.js";
import { IS_LOCAL, sentence, ZONE_SETTING } from "./format.js";
import { asked, isPlain, session, tenantOf } from "./session.js";

/** @typedef {import("./session.js").Session} Session */

/**
 * Starts the top of a page with data. Its requests wait until the tenant is known, and for ever if it cannot be read.
 * @param {() => void} [search] given if the page searches itself
 */
export function startFrame(search) {
  startFinder(search);
  offerZones();
  linkPages(parameters().get("tenant"));
  holdRequests(asked.then(enter, (error) => (needsLogin(error) ? logIn() : showAllLinks())));
}

/** Starts the top of a page that works without a session. */
export async function startOpenFrame() {
  startFinder();
  const known = await session;
  if (known) drawTop(known);
}

/**
 * @param {Session} known
 * @returns {Promise<undefined>}
 */
async function enter(known) {
  const isOpenChoice = document.body.classList.contains("search") && !parameters().get("tenant");
  const tenant = (isOpenChoice && known.tenantWithTraces) || tenantOf(known);
  // People copy links from the address bar too.
  if (!isPlain(known)) setParameters({ tenant });
  drawTop(known);
  const obstacle = findObstacle(known);
  if (!obstacle) return undefined;
  showObstacle(known, ...obstacle);
  return new Promise(() => {});
}

/**
 * @param {Session} known
 * @returns {[string, string] | null} a title and the reason, if the page cannot be shown
 */
function findObstacle(known) {
  const tenant = tenantOf(known);
  const owner = known.user
    ? `You may read “${known.tenants.join("”, “")}”`
    : `Your token “${oneLine(known.token ?? "")}” belongs to tenant “${known.tenant}”`;
  if (!known.tenants.includes(tenant)) {
    const name = `“${oneLine(tenant)}”`;
    if (known.allTenants) return [`There is no tenant ${name}`, "Choose one at the top."];
    return [`This link is for tenant ${name}`, `${owner}, and cannot read any other.`];
  }
  if (document.body.classList.contains("cluster") && !known.allTenants) {
    return ["This page is for those who read all tenants", `${owner}.`];
  }
  return null;
}

/**
 * @param {Session} known
 * @param {string} title
 * @param {string} reason
 */
function showObstacle(known, title, reason) {
  const links = [
    known.user ? null : element("a", { href: loginAddress() }, "Log in with another token"),
    element("a", { href: address("/", { tenant: known.tenants[0] }) }, "Search your own traces"),
  ];
  const notice = element(
    "main",
    { class: "obstacle" },
    element("h1", {}, title),
    element("p", {}, reason),
    known.allTenants ? null : element("p", {}, ...links),
  );
  // The page's script still refers to its elements.
  const main = document.querySelector("main");
  main?.setAttribute("hidden", "");
  main?.after(notice);
  byId("find").hidden = true;
}

/** @param {Session} known */
function drawTop(known) {
  const named = tenantOf(known);
  const readable = known.tenants.includes(named) ? named : (known.tenant ?? known.tenants[0]);
  linkPages(isPlain(known) ? null : readable);
  if (known.allTenants) showAllLinks();
  fill(byId("account"), tenantSwitch(known, named), ...user(known));
}

/** @param {string | null} tenant */
function linkPages(tenant) {
  const top = /** @type {HTMLElement} */ (document.querySelector(".top"));
  const update = () => {
    const query = new URL(address("/", { tenant }), location.href).searchParams;
    if (!tenant) query.delete("tenant");
    for (const link of top.querySelectorAll("a")) {
      if (link.matches(".brand, nav a")) link.search = String(query);
    }
  };
  update();
  // A page changes its time range without being loaded again.
  for (const event of ["pointerover", "focusin", "click"]) top.addEventListener(event, update);
}

/** The choice between UTC and the browser's zone, unless they are the same. */
function offerZones() {
  const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
  if (timeZone === "UTC" && !IS_LOCAL) return;
  const change = () => {
    localStorage.setItem(ZONE_SETTING, select.value);
    location.reload();
  };
  const select = element(
    "select",
    { id: "zone", "aria-label": "Time zone", title: `Show times in UTC or in ${timeZone}`, change },
    element("option", { value: "utc" }, "UTC"),
    element("option", { value: "local", selected: IS_LOCAL }, "Local"),
  );
  byId("find").after(select);
}

function showAllLinks() {
  for (const link of document.querySelectorAll(".top nav a")) link.removeAttribute("hidden");
}

/**
 * @param {Session} known
 * @param {string} named
 */
function tenantSwitch({ tenants, allTenants }, named) {
  if (tenants.length === 1 && (!allTenants || tenants[0] === named)) {
    return element("span", {}, "Tenant ", element("b", {}, tenants[0]));
  }
  const select = element(
    "select",
    { id: "tenant", change: () => location.assign(here(withTenant(select.value))) },
    tenants.includes(named)
      ? null
      : element("option", { disabled: true, selected: true }, "choose"),
    ...tenants.map((name) => element("option", { selected: name === named }, name)),
  );
  // Going back must not restore the choice with which the page was left.
  addEventListener("pageshow", () => {
    for (const option of select.options) option.selected = option.defaultSelected;
  });
  return element("span", {}, element("label", { for: "tenant" }, "Tenant"), " ", select);
}

/** @param {string} tenant */
function withTenant(tenant) {
  const query = parameters();
  query.set("tenant", tenant);
  return query;
}

/** @param {Session} known */
function user({ token, user, canLogOut }) {
  const name = user ?? token;
  if (name === null) {
    const isLoginPage = document.body.classList.contains("login");
    // It does not return here, because the token may be that of another tenant.
    return [isLoginPage ? null : element("a", { href: `${ROOT}/login` }, "Log in")];
  }
  return [
    element("span", { class: "user" }, "Logged in as ", foreign(oneLine(name))),
    canLogOut ? element("button", { type: "button", click: logOut }, "Log out") : null,
  ];
}

async function logOut() {
  try {
    await request(`${ROOT}/login`, { method: "DELETE" });
    location.assign(`${ROOT}/login?out=1`);
  } catch (error) {
    notify(`You are still logged in. ${sentence(message(error))}`);
  }
}
