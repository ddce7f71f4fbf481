/**
 * Logging in and out. The session is a cookie that scripts cannot read.
 * @module
 */

import { field, input, modal, select } from "./action.js";
import { about } from "./command.js";
import { h, show } from "./dom.js";
import { ask, post } from "./live.js";
import { problem } from "./parts.js";

const WAYS = [["user", "a user of the cluster"], ["token", "an OAuth token"], ["admin", "the admin password"]];

/** All tabs share the cookie, so none may go on showing what the last person saw. */
const tabs = new BroadcastChannel("login");
tabs.onmessage = () => location.reload();

function startOver() {
  tabs.postMessage(null);
  location.reload();
}

export function loginForm() {
  const way = select("way", WAYS);
  const user = input("user", { autocomplete: "username", required: true, autofocus: true });
  const secret = input("password", { type: "password", autocomplete: "current-password", required: true });
  const userField = field("User", user);
  const secretLabel = h("span", null, "Password");
  const outcome = h("div", { class: "preview", role: "alert" });
  const showFields = () => {
    userField.hidden = way.value !== "user";
    user.required = way.value === "user";
    user.value = "";
    show(secretLabel, way.value === "token" ? "Token" : "Password");
  };
  way.oninput = showFields;
  const offerOnly = (/** @type {Record<string, boolean>} */ works) => {
    const chosen = way.value;
    for (const option of [...way.options]) if (!works[option.value]) option.remove();
    if (way.value !== chosen) showFields();
    if (way.options.length === 0) show(form, "This cluster's users log in with certificates. Install yours in the browser, and load the page again.");
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    outcome.ariaBusy = "true";
    try {
      await post("login", way.value === "token" ? { token: secret.value.trim() } : { user: user.value.trim(), password: secret.value });
      startOver();
    } catch (error) {
      show(outcome, h("div", { class: "callout bad" }, problem(error)));
      outcome.ariaBusy = null;
      secret.select();
    }
  };
  const form = h("form", { id: "login", onsubmit }, field("With", way), userField, field(secretLabel, secret), outcome, h("button", { class: "primary" }, "Log in"));
  // A node that is starting cannot tell, so all ways stay.
  ask("login", {}).then(offerOnly, () => {});
  return form;
}

/** Who is there, for the header. */
export function account() {
  const logOut = () => post("logout", {}).then(startOver, (error) => modal("You are still logged in", problem(error)));
  if (about.may_log_out) {
    const name = about.user?.replace(/^User:/, "") ?? "admin password";
    return [h("span", { title: name }, name), h("button", { type: "button", onclick: logOut }, "Log out")];
  }
  return about.may_log_in ? [h("button", { type: "button", onclick: () => modal("Log in", loginForm()) }, "Log in")] : [];
}
