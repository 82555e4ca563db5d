// Live updates: applies the changes to the page. The page is complete
// without this script. The HTML comes from the server, which has escaped all names.
"use strict";
(() => {
  const said = document.getElementById("said");
  const clock = document.getElementById("clock");
  let last = Date.now();

  const newest = new Map(); // the parts that the server has sent, by id
  let events;
  let aimedAt = -Infinity; // when the pointer last moved
  let asked = false; // the user has changed the filter, and expects other rows

  // A list with data-hold keeps its order while somebody points at it. With "aim" it does so
  // already while the pointer is on its way.
  const isHeld = (list) =>
    !asked && (list.matches(":hover, :has(:focus-visible)") || (list.dataset.hold === "aim" && performance.now() - aimedAt < 1500));

  // hold updates the rows where they are. Rows that have left the list stay, and are dimmed.
  const hold = (list, want) => {
    const fresh = [...want.children];
    for (const row of list.children) {
      const i = fresh.findIndex((r) => r.dataset.key === row.dataset.key);
      if (i < 0) row.classList.add("gone");
      else morph(row, fresh.splice(i, 1)[0]);
    }
    if (list.dataset.hold === "append" && list.children.length < 100) list.append(...fresh);
    list.classList.add("held");
  };

  // morph makes a node equal to another. It keeps the elements that are there, and with them the
  // focus, what was typed, and a click that has begun.
  const morph = (node, want) => {
    if (node.nodeName !== want.nodeName) return node.replaceWith(want);
    if (node.isEqualNode(want) || (node.nodeName === "INPUT" && node === document.activeElement)) return;
    if (node.nodeType !== Node.ELEMENT_NODE) return void (node.nodeValue = want.nodeValue);
    for (const name of node.getAttributeNames()) if (!want.hasAttribute(name)) node.removeAttribute(name);
    for (const { name, value } of want.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    if (node.dataset.hold && node.children.length && isHeld(node)) return hold(node, want);
    const have = [...node.childNodes];
    const wanted = [...want.childNodes];
    wanted.forEach((w, i) => (have[i] ? morph(have[i], w) : node.append(w)));
    for (const extra of have.slice(wanted.length)) extra.remove();
  };

  // fold hides the problems that their box would cut off, and counts them on the button that unfolds it.
  const fold = () => {
    const box = document.querySelector(".problems");
    if (!box) return;
    const folded = document.body.classList.toggle("folded", !document.body.matches(".unfolded"));
    const end = box.getBoundingClientRect().bottom + 1;
    const isCut = (row) => row.getBoundingClientRect().bottom - parseFloat(getComputedStyle(row).paddingBottom) > end;
    const [first, ...others] = box.children;
    const more = others.filter((row) => row.classList.toggle("beyond", isCut(row))).reduce((n, row) => n + Number(row.dataset.count ?? 1), 0);
    const button = document.getElementById("more");
    if (!folded) button.textContent = "Show less";
    else if (more) button.textContent = `${more} more`;
    else button.textContent = first && isCut(first) ? "Show all" : "";
  };
  fold();
  addEventListener("resize", fold);
  document.addEventListener("click", (e) => {
    if (e.target.id !== "more") return;
    document.body.classList.toggle("unfolded");
    fold();
  });

  const show = () => {
    for (const [id, html] of newest) {
      const part = document.getElementById(id);
      if (!part) continue;
      const want = part.cloneNode(false);
      want.innerHTML = html;
      morph(part, want);
    }
    fold();
    asked = false;
  };

  const tell = (words, stale) => {
    if (said.textContent !== words) said.textContent = words;
    document.body.classList.toggle("stale", stale);
  };

  const connect = (filtered) => {
    events?.close();
    const mine = (events = new EventSource("/events" + location.search));
    events.addEventListener("part", (e) => {
      const part = JSON.parse(e.data);
      newest.set(part.id, part.html);
    });
    events.addEventListener("time", (e) => {
      const now = JSON.parse(e.data);
      [asked, filtered] = [filtered, false];
      show();
      last = Date.now();
      clock.textContent = now.clock;
      document.title = now.title;
      tell("live,", false);
    });
    events.addEventListener("error", () => {
      // The browser reconnects by itself, unless the server refused the stream.
      if (mine.readyState === EventSource.CLOSED) setTimeout(() => mine === events && connect(), 5000);
    });
  };
  connect();

  // A browser has only six connections to a node, so the hidden page of a group gives its own up.
  document.addEventListener("visibilitychange", () => {
    if (!document.getElementById("members")) return;
    if (document.hidden) events.close();
    else connect();
  });
  addEventListener("pagehide", () => events.close());
  addEventListener("pageshow", (e) => e.persisted && connect());
  for (const name of ["pointermove", "pointerdown", "wheel"]) addEventListener(name, () => (aimedAt = performance.now()), { passive: true });

  let typing;
  document.addEventListener("input", (e) => {
    if (e.target.name !== "filter") return;
    clearTimeout(typing);
    typing = setTimeout(() => {
      history.replaceState(null, "", "/?" + new URLSearchParams({ filter: e.target.value }));
      connect(true);
    }, 150);
  });

  setInterval(() => {
    if (Date.now() - last > 4000) tell("no update since", true);
  }, 1000);

  // Submit the buttons' forms in the background. Without this script they load a new
  // page.
  document.addEventListener("submit", async (e) => {
    if (!e.target.matches("form.act")) return;
    e.preventDefault();
    const button = e.submitter;
    const body = new URLSearchParams(new FormData(e.target, button));
    if (button) button.setAttribute("aria-busy", "true");
    try {
      const answer = await fetch(e.target.action, { method: "POST", body, redirect: "manual" });
      const done = answer.ok || answer.type === "opaqueredirect";
      document.getElementById("refused").textContent = done ? "" : await answer.text();
    } catch {
      tell("no update since", true);
    }
  });
})();
