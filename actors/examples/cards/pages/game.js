/** The card game's page. It draws what live queries answer, and keeps no game state of its own. */

import { connect } from "./leftfold.js";

const TURN_S = 30, URGENT_S = 8, SLOW_MS = 600, NOTICE_MS = 4000;
const SUITS = { s: "♠\ufe0e", h: "♥\ufe0e", d: "♦\ufe0e", c: "♣\ufe0e" }; // As text, not as emoji.
/** @type {Record<string, any>} */
const ui = Object.fromEntries([...document.querySelectorAll("[id]")].map(node => [node.id, node]));
const calm = matchMedia("(prefers-reduced-motion: reduce)");

/** @type {ReturnType<typeof connect>} */
let app;
let table = null;   // The open table: { actor, view, won, boxes, moving, stops, cancelLeaving }.
const messages = { connection: "", notice: "", slow: "" };
let noticeTimer;

function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

function show(screen) {
  for (const id of ["welcome", "lobby", "table"]) ui[id].hidden = id !== screen;
}

function tell(kind, text) {
  messages[kind] = text;
  ui.banner.textContent = Object.values(messages).find(Boolean) ?? "";
  ui.banner.hidden = !ui.banner.textContent;
}

function notify(text) {
  tell("notice", text);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(tell, NOTICE_MS, "notice", "");
}

const error = ({ message }) => notify(message.charAt(0).toUpperCase() + message.slice(1));

/** A caller is "NAME#DIGEST". Guests of the same name are told apart by the start of the digest. */
function nameOf(caller, among = []) {
  const plain = one => one.replace(/#[\da-f]+$/, ""), name = plain(caller);
  return among.some(other => other !== caller && plain(other) === name) ? caller.slice(0, name.length + 5) : name;
}

// Drawing

function card(code) {
  if (!code) return element("div", "card empty");
  if (code === "??") return element("div", "card back");
  const [rank, suit] = code;
  const node = element("div", "hd".includes(suit) ? "card red" : "card", `${rank === "T" ? 10 : rank}\n${SUITS[suit]}`);
  node.dataset.card = code;
  return node;
}

function describe(cards) {
  return ["Three of a kind", "A pair", "High card"][new Set(cards.map(([rank]) => rank)).size - 1];
}

/** A seat keeps its element, so that cards turn over only when they change. */
function drawSeat(caller, { cards, stake }, won) {
  const { view, boxes } = table;
  if (!boxes.has(caller)) {
    boxes.set(caller, element("div", "seat", ...["hand", "name", "note"].map(part => element("div", part))));
  }
  const box = boxes.get(caller), [hand, name, note] = box.children;
  const shown = won?.shown.get(caller), faces = shown ?? cards;
  if (hand.dataset.faces !== faces.join()) {
    hand.dataset.faces = faces.join();
    hand.replaceChildren(...[0, 1, 2].map(index => card(faces[index])));
    if (faces.length && !calm.matches) {
      [...hand.children].forEach((node, index) =>
        node.animate(
          { transform: ["rotateY(90deg)", "none"] },
          { duration: 220, delay: 90 * index, fill: "backwards" },
        ),
      );
    }
  }
  const isOut = view.turn !== null && !cards.length;
  name.textContent = caller === app.caller ? "You" : nameOf(caller, [...view.seats.keys()]);
  note.textContent = shown ? describe(shown) : isOut ? (stake ? "Folded" : "Sits out") : stake || "";
  note.classList.toggle("chips", cards.length > 0);
  box.classList.toggle("turn", caller === view.turn);
  box.classList.toggle("winner", Boolean(won?.winners.includes(caller)));
  box.classList.toggle("out", isOut);
  return box;
}

function headline(turn, won, callers) {
  if (turn) return turn === app.caller ? "Your turn" : `Waiting for ${nameOf(turn, callers)}`;
  if (won) {
    const winners = won.winners.map(one => one === app.caller ? "You" : nameOf(one, callers));
    return `${winners.join(" and ")} won ${won.pot} chips`;
  }
  if (!callers.includes(app.caller)) return "Take a seat to play";
  return callers.length < 2 ? "Waiting for a second player" : "Ready to deal";
}

function drawClock() {
  const view = table?.view;
  const left_s = view?.turn ? Math.min(TURN_S, Math.max(0, (Date.parse(view.deadline) - Date.now()) / 1000)) : null;
  ui.clock.textContent = left_s === null ? "" : `${Math.ceil(left_s)} s`;
  ui.clock.style.setProperty("--left", `${100 * left_s / TURN_S}%`);
  ui.clock.classList.toggle("urgent", left_s < URGENT_S);
}

function draw() {
  if (!table) return;
  const { view, boxes } = table, seats = view?.seats ?? new Map(), callers = [...seats.keys()];
  const turn = view?.turn ?? null, won = turn ? null : table.won, own = seats.get(app.caller);
  for (const caller of boxes.keys()) if (!seats.has(caller)) boxes.delete(caller);

  // The seats rotate after each hand; counted from one's own, everybody stays in place.
  const position = callers.indexOf(app.caller);
  const others = [...callers.slice(position + 1), ...callers.slice(0, Math.max(0, position))];
  ui.others.replaceChildren(...others.map(caller => drawSeat(caller, seats.get(caller), won)));
  ui.mine.replaceChildren(...own ? [drawSeat(app.caller, own, won)] : []);
  ui.pot.textContent = turn ? view.pot : "";
  ui.news.textContent = view === undefined ? "" : headline(turn, won, callers);
  ui.why.textContent = won?.reason ?? "";
  document.title = turn && turn === app.caller ? "Your turn · Showdown" : "Showdown";
  drawClock();

  const isPlaying = Boolean(own?.cards.length);
  const owed = isPlaying ? Math.max(...[...seats.values()].map(({ stake }) => stake)) - own.stake : 0;
  ui.call.textContent = owed ? `Call ${owed}` : "Check";
  ui.raise.textContent = `Raise ${ui.amount.value}`;
  for (const id of ["amount", "fold", "call", "raise"]) ui[id].hidden = !isPlaying;
  for (const id of ["fold", "call", "raise"]) ui[id].disabled = turn !== app.caller;
  ui.sit.hidden = Boolean(own) || view === undefined;
  ui.deal.hidden = !own || isPlaying;
  ui.deal.disabled = turn !== null || seats.size < 2;
  ui.actions.disabled = table.moving;
}

function drawLobby(tables) {
  // The buttons are replaced, so the keyboard's focus has to follow its table.
  const focused = [...ui.tables.children].find(button => button === document.activeElement)?.value;
  ui.tables.replaceChildren(...[...tables].map(([key, players]) => {
    const button = element(
      "button",
      "",
      key,
      element("small", "", players.map(one => nameOf(one, players)).join(", ")),
    );
    button.value = key;
    button.onclick = () => { location.hash = encodeURIComponent(key); };
    return button;
  }));
  [...ui.tables.children].find(button => button.value === focused)?.focus({ preventScroll: true });
}

function drawLeaders(leaders) {
  const callers = leaders.map(([caller]) => caller);
  ui.ranking.hidden = !leaders.length;
  ui.leaders.replaceChildren(
    ...leaders.map(([caller, chips]) =>
      element(
        "li",
        caller === app.caller ? "own" : "",
        element("span", "", nameOf(caller, callers)),
        element("b", "chips", chips),
      ),
    ),
  );
}

// Playing

/** Lock the buttons until the table shows the move. A failover only makes that take longer. */
async function move(send) {
  const current = table, slow = setTimeout(tell, SLOW_MS, "slow", "Waiting for the server. Your move will count once.");
  current.moving = true;
  draw();
  try {
    await send(current);
    await app.synced();
  } catch (failure) {
    error(failure);
  }
  clearTimeout(slow);
  tell("slow", "");
  current.moving = false;
  draw();
}

const ask = (method, fields) => move(({ actor }) => actor.ask(method, fields));

const sit = () => move(current => {
  current.cancelLeaving = current.actor.onLeave("leave");
  return Promise.all([current.actor.ask("sit"), current.cancelLeaving]);
});

function openTable(key) {
  const actor = app.CardTable(key);
  const current = table = { actor, view: undefined, won: null, boxes: new Map(), moving: false, stops: [] };
  current.stops = [
    actor.live("view", {}, view => {
      if (view?.turn && !current.view?.turn) current.won = null;
      current.view = view;
      draw();
    }, { error }),
    actor.on("Won", won => { current.won = won; draw(); }, { error }),
  ];
  ui.place.textContent = key;
  sit();
}

function closeTable() {
  const { actor, stops, cancelLeaving } = table;
  table = null;
  document.title = "Showdown";
  for (const stop of stops) stop();
  Promise.all([actor.ask("leave"), cancelLeaving.then(cancel => cancel())]).catch(error);
}

/** The address names the table, so links, reloads and the back button work. */
function route() {
  const key = new URLSearchParams(`table=${location.hash.slice(1)}`).get("table");
  if (table) closeTable();
  if (key) openTable(key);
  show(key ? "table" : "lobby");
}

// Logging in

/** The browser remembers the token of each name, and with it that guest's chips. See guests.py. */
function tokenFor(name) {
  const secret = [...crypto.getRandomValues(new Uint8Array(16))]
    .map(byte => byte.toString(16).padStart(2, "0"))
    .join("");
  return localStorage[`showdown guest ${name}`] ??= `${secret}.${name}`;
}

function start(name) {
  let isStarted = false;
  app = connect({ token: tokenFor(name) });
  app.status((state, why) => {
    if (state === "lost") {
      sessionStorage.removeItem("showdown");
      tell("connection", `${why} Reload to log in again.`);
    } else if (state === "reconnecting") {
      tell("connection", isStarted ? "Reconnecting. Your chips are safe." : "Connecting…");
    } else if (!app.caller) {
      tell("connection", "Start the web server with --caller leftfold.actors.cards.guests:who");
    } else {
      tell("connection", "");
      if (!isStarted) queueMicrotask(enter);
      isStarted = true;
    }
  });
}

function enter() {
  ui.me.textContent = nameOf(app.caller);
  ui.wallet.hidden = false;
  app.live("chips", {}, chips => { ui.chips.textContent = chips; }, { error });
  app.live("lobby", {}, drawLobby, { error });
  app.live("leaderboard", {}, drawLeaders, { error });
  addEventListener("hashchange", route);
  route();
}

ui.login.onsubmit = event => {
  event.preventDefault();
  ui.welcome.hidden = true;
  start(sessionStorage.showdown = ui.guest.value.replace(/[\p{C}\p{Z}]+/gu, " ").trim());
};
ui.create.onsubmit = event => {
  event.preventDefault();
  location.hash = encodeURIComponent(ui.wanted.value.trim());
};
ui.logout.onclick = () => {
  sessionStorage.removeItem("showdown");
  location.reload();
};
ui.leave.onclick = () => { location.hash = ""; };
ui.invite.onclick = async () => {
  try {
    await navigator.clipboard.writeText(location.href);
    notify("The link is copied. Send it to a friend.");
  } catch {
    prompt("Send this link to a friend:", location.href); // Plain http has no clipboard.
  }
};
ui.sit.onclick = sit;
ui.deal.onclick = () => ask("deal");
ui.fold.onclick = () => ask("fold");
ui.call.onclick = () => ask("bet");
ui.raise.onclick = () => ask("bet", { raise_by: ui.amount.valueAsNumber });
ui.amount.oninput = draw;

ui.fan.append(...["As", "Ah", "Ac"].map(card));
setInterval(drawClock, 250);
if (sessionStorage.showdown) start(sessionStorage.showdown);
else show("welcome");
