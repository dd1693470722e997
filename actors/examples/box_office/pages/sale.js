// The page of the ticket sale. Two live queries draw all of it, so it keeps no state of its own.
import { connect } from "/leftfold.js";

const STATES = { live: "Live", behind: "Catching up…", reconnecting: "Connecting…", lost: "Disconnected" };
const STATUSES = {
  paying: "Waiting for the payment…",
  paid: "Paid. Enjoy the show!",
  "in doubt": "We are checking your payment, and keeping your seats.",
  declined: "The card was declined.",
  expired: "The hold has expired.",
  cancelled: "Cancelled.",
};
/** @type {Record<string, any>} */
const ui = Object.fromEntries([...document.querySelectorAll("[id]")].map(element => [element.id, element]));

const money = cents => (Number(cents) / 100).toLocaleString("en", { style: "currency", currency: "USD" });
const showError = error => { ui.problem.textContent = error.message; };

function randomId() {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join("");
}

/** An event listener that sends a command, unless its form still waits for a reply. */
function sending(form, send) {
  return async event => {
    event.preventDefault();
    if (form.ariaBusy === "true") return;
    ui.problem.textContent = "";
    form.ariaBusy = "true"; // Disabling the form would take the keyboard's focus from it.
    await send().catch(showError);
    form.ariaBusy = "false";
  };
}

/** The reply can arrive between the clicks of a double click, or the repeats of a key that is held. */
function ignoreRepeats(event) {
  const isRepeat = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
  if (!isRepeat || !event.target.closest("form")) return;
  event.preventDefault();
  event.stopPropagation();
}

/** Call this before a form's controls are hidden or disabled, so that the focus stays in the form. */
function keepFocus(form) {
  if (form.contains(document.activeElement)) form.focus();
}

/** One form for each key. Those that exist stay in place, so that an update disturbs no typing. */
function formsFor(keys, list, template) {
  const existing = new Map([...list.children].map(form => [form.dataset.key, form]));
  const forms = keys.map((key, place) => {
    const form = existing.get(key) ?? template.content.firstElementChild.cloneNode(true);
    form.dataset.key = key;
    if (list.children[place] !== form) list.insertBefore(form, list.children[place] ?? null);
    return form;
  });
  while (list.children.length > keys.length) list.lastChild.remove();
  return forms;
}

function askForAnotherName() {
  sessionStorage.removeItem("buyer");
  ui.login.hidden = false;
  ui.sale.hidden = ui.logout.hidden = true;
  ui.refusal.value = "That name was refused. Choose one without unusual or invisible characters.";
  ui.guest.focus();
}

function enter(token) {
  ui.problem.textContent = "";
  ui.login.hidden = true;
  ui.sale.hidden = ui.logout.hidden = false;
  ui.sale.focus();
  const app = connect({ token });
  app.status((state, reason) => {
    ui.connection.textContent = reason || STATES[state];
    ui.buyer.textContent = app.caller?.replace(/#\w+$/, "") ?? ""; // The rest tells namesakes apart.
    if (app.isLoggedOut) askForAnotherName();
  });

  app.live("shows", {}, answer => {
    const shows = answer ?? [];
    formsFor(shows.map(show => show.name), ui.shows, ui.show).forEach((form, place) => {
      const { name, seats, free, price_cents } = shows[place];
      form.heading.value = `${name}, ${money(price_cents)}`;
      form.detail.value = free ? `${free} of ${seats} seats left` : "Sold out";
      form.querySelector("progress").value = Number(free) / Number(seats);
      if (!free) keepFocus(form);
      form.hold.disabled = !free;
      form.onsubmit = sending(form, () =>
        app.Order(randomId()).ask("hold", { show: name, seats: form.seats.valueAsNumber }));
    });
  }, { error: showError });

  app.live("my_orders", {}, answer => {
    const orders = answer ?? [];
    formsFor(orders.map(order => order.id), ui.orders, ui.order).forEach((form, place) => {
      const { id, show, seats, cents, status, expires } = orders[place];
      form.dataset.status = status;
      form.heading.value = `${seats} × ${show}, ${money(cents)}`;
      form.detail.value = status === "held" ? `Held until ${new Date(expires).toLocaleTimeString()}` : STATUSES[status];
      if (status !== "held") keepFocus(form);
      form.card.hidden = form.pay.hidden = form.cancel.hidden = status !== "held";
      form.onsubmit = sending(form, () => app.Order(id).ask("pay", { card: form.card.value }));
      form.cancel.onclick = sending(form, () => app.Order(id).ask("cancel", {}));
    });
  }, { error: showError });
}

for (const type of ["click", "keydown"]) addEventListener(type, ignoreRepeats, { capture: true });
ui.login.onsubmit = event => {
  event.preventDefault();
  // The browser remembers the token of each name, and with it that buyer's orders.
  const name = ui.guest.value.trim();
  sessionStorage.buyer = localStorage[`buyer ${name}`] ??= `${randomId()}.${name}`;
  enter(sessionStorage.buyer);
};
ui.logout.onclick = () => {
  sessionStorage.removeItem("buyer");
  location.reload();
};
if (sessionStorage.buyer) enter(sessionStorage.buyer);
