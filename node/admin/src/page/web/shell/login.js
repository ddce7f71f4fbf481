/**
 * Login and logout. The session is a cookie that scripts cannot read.
 * @module
 */

import { getJson, postJson } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { session } from "../lib/session.js";
import { callout, pageHeader } from "../ui/components.js";
import { openMessage } from "../ui/dialog.js";
import { field, input, select } from "../ui/form.js";
import { errorCallout } from "../ui/states.js";

const METHODS = [["user", "Username and password"], ["token", "OAuth token"], ["admin", "Admin password"]];
const SESSION_ENDED = "Your session has ended: it expired, your credentials changed, or the node restarted. Log in again.";
const CERTIFICATES_ONLY = "This cluster's users log in with certificates. Install yours in the browser, and reload.";

/** All tabs share the cookie, so each must discard the previous user's data. */
const loginChannel = new BroadcastChannel("login");
loginChannel.onmessage = () => location.reload();

function reloadAllTabs() {
  loginChannel.postMessage(null);
  location.reload();
}

/** @param {() => void} onIdentity runs once `session.cluster` is known */
export function loginView(onIdentity) {
  const options = getJson("login");
  const adoptIdentity = (/** @type {any} */ { cluster }) => {
    Object.assign(session.cluster, cluster);
    onIdentity();
  };
  options.then(adoptIdentity, () => {});
  const header = pageHeader({ title: "Log in", description: "Your ACLs decide what you can view and change." });
  const notice = session.may_log_out && callout("warning", SESSION_ENDED);
  return h("section", { class: "card stack login-card" }, header, notice, loginForm(options));
}

/** The current user and the button that logs in or out. */
export function accountControls() {
  if (session.may_log_out) {
    const name = session.user?.replace(/^User:/, "") ?? "Administrator";
    return [h("strong", null, name), h("button", { class: "small", onclick: logOut }, "Log out")];
  }
  const onclick = () => openMessage("Log in", loginForm(getJson("login")));
  return session.may_log_in && h("button", { class: "small", onclick }, "Log in");
}

function logOut() {
  postJson("logout", {}).then(reloadAllTabs, (error) => openMessage("You are still logged in", errorCallout(error)));
}

/** @param {Promise<Record<string, boolean>>} supportedMethods */
function loginForm(supportedMethods) {
  const method = select("method", METHODS);
  const user = input("user", { autocomplete: "username", required: true, autofocus: true });
  const secret = input("password", { type: "password", autocomplete: "current-password", required: true });
  const methodField = field("Method", method);
  const userField = field("Username", user);
  const secretLabel = h("span", null, "Password");
  const outcome = h("div", { class: "preview" });
  const updateFields = () => {
    userField.hidden = method.value !== "user";
    user.required = method.value === "user";
    user.value = "";
    render(secretLabel, method.value === "token" ? "Token" : "Password");
  };
  method.oninput = updateFields;
  const retainMethods = (/** @type {Record<string, boolean>} */ supported) => {
    const selected = method.value;
    for (const option of [...method.options]) if (!supported[option.value]) option.remove();
    if (method.value !== selected) updateFields();
    methodField.hidden = method.options.length === 1 && method.value === "user";
    if (method.options.length === 0) form.replaceChildren(callout("info", CERTIFICATES_ONLY));
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (outcome.ariaBusy) return;
    outcome.ariaBusy = "true";
    const credentials =
      method.value === "token" ? { token: secret.value.trim() } : { user: user.value.trim(), password: secret.value };
    try {
      await postJson("login", credentials);
      reloadAllTabs();
    } catch (error) {
      render(outcome, errorCallout(error));
      outcome.ariaBusy = null;
      secret.select();
    }
  };
  const fields = [methodField, userField, field(secretLabel, secret)];
  const submit = h("button", { class: "primary" }, "Log in");
  const form = h("form", { id: "login", class: "stack", onsubmit }, fields, outcome, submit);
  // A starting node cannot list its methods yet, so the form then offers all of them.
  supportedMethods.then(retainMethods, () => {});
  return form;
}
