// Live updates: applies the changes to the page. The page is complete
// without this script. The HTML comes from the server, which has escaped all names.
"use strict";
(() => {
  // textOf shows an answer as text, with escapes for what could hide or reorder other text, or else in hexadecimal.
  const textOf = (bytes) => {
    const shown = bytes.subarray(0, 1 << 16);
    const more = shown.length < bytes.length ? `… (${bytes.length} bytes)` : "";
    const hex = (n, digits) => n.toString(16).padStart(digits, "0");
    try {
      const text = new TextDecoder("utf-8", { fatal: true }).decode(shown, { stream: !!more });
      return text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, (c) => "\\u" + hex(c.charCodeAt(0), 4)) + more;
    } catch {
      return "0x" + Array.from(shown, (b) => hex(b, 2)).join("") + more;
    }
  };

  // A double click or a key that is held down is one action. By its second half, the button may mean something else.
  document.addEventListener("click", (e) => e.detail > 1 && e.target.closest("form button") && e.preventDefault());
  document.addEventListener("keydown", (e) => e.repeat && e.key === "Enter" && e.target.matches("form button, form input") && e.preventDefault());

  // Submit the buttons' forms in the background, so that a refusal shows on the page. Without this script they load a new page.
  const acting = new Set(); // the actions that wait for an answer
  document.addEventListener("submit", async (e) => {
    const [form, refused] = [e.target, document.getElementById("refused")];
    if (!form.matches("form.act")) return;
    e.preventDefault();
    const body = new URLSearchParams(new FormData(form, e.submitter));
    const action = String(body);
    if (acting.has(action)) return;
    acting.add(action);
    const isLive = !!document.getElementById("live");
    e.submitter?.setAttribute("aria-busy", "true");
    try {
      const answer = await fetch(form.action, { method: "POST", body, redirect: isLive ? "manual" : "follow" });
      if (answer.redirected) location.assign(answer.url);
      const isDone = answer.redirected || answer.type === "opaqueredirect";
      refused.textContent = refused.title = isDone ? "" : textOf(new Uint8Array(await answer.arrayBuffer()));
    } catch (error) {
      refused.textContent = `no answer, so it may have happened or not: ${error.message}`;
    } finally {
      e.submitter?.removeAttribute("aria-busy");
      acting.delete(action);
    }
  });

  const said = document.getElementById("said");
  if (!said) return; // the page is not live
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
    if (node.hasAttribute?.("data-fold")) want.toggleAttribute("open", node.open); // the user decides that
    if (node.isEqualNode(want) || node.hasAttribute?.("data-keep") || (node.nodeName === "INPUT" && node === document.activeElement)) return;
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

  // kindOf is service.KindOf.
  const kindOf = (text) => {
    const [first, second] = text.match(/[\p{L}_-]+/gu) ?? [];
    return (/^(op|type|kind)$/i.test(first) && second) || first;
  };
  // markButton highlights the button that Ctrl-Enter presses. A text goes as a command only if the examples of
  // its kind are commands: by mistake, a query does no harm.
  const markButton = (form) => {
    const text = form.querySelector("textarea").value;
    const like = [...document.querySelectorAll(".examples button")].filter((x) => (/^0x/i.test(text) ? x.value === text : kindOf(x.value) === kindOf(text)));
    const main = like.length && like.every((x) => x.matches(".propose")) ? "propose" : "query";
    for (const button of form.querySelectorAll("button")) button.classList.toggle("main", button.value === main);
  };
  // The form begins with the first example.
  const choose = (example) => {
    const form = document.getElementById("send");
    form.querySelector("textarea").value = form.dataset.filled = example.value;
    markButton(form);
  };
  const prepareForm = () => {
    const [form, first] = [document.getElementById("send"), document.querySelector(".examples button")];
    for (const button of form?.querySelectorAll("button") ?? []) button.disabled = false;
    if (first && !("filled" in form.dataset) && !form.querySelector("textarea").value) choose(first);
  };
  prepareForm();
  document.addEventListener("click", (e) => e.target.matches(".examples button") && choose(e.target));
  document.addEventListener("keydown", (e) => {
    if (e.key !== "Enter" || !(e.ctrlKey || e.metaKey) || e.target.form?.id !== "send") return;
    e.preventDefault(); // or a button with the focus would be pressed too
    markButton(e.target.form);
    if (!e.repeat) e.target.form.querySelector(".main").click();
  });
  document.addEventListener("input", (e) => e.target.form?.id === "send" && markButton(e.target.form));

  let sent = 0; // only the newest request shows its answer
  // Each call that waits takes one of the browser's six connections. The oldest is given up, so that the command
  // that answers the others can still be sent.
  const pending = new Set();
  const pendingMax = 4;
  document.addEventListener("submit", async (e) => {
    if (e.target.id !== "send") return;
    e.preventDefault();
    const [form, mine] = [e.target, ++sent];
    const answered = (text, tone) => mine === sent && Object.assign(form.querySelector("output"), { textContent: text, className: "data " + tone });
    const text = form.querySelector("textarea").value;
    const body = /^0x([0-9a-f]{2})+$/i.test(text) ? Uint8Array.from(text.slice(2).match(/../g), (b) => parseInt(b, 16)) : text;
    const headers = { "Content-Type": "application/octet-stream", "Diarchy-Page-Token": form.dataset.token };
    answered("waiting for the answer…", "none");
    const request = new AbortController();
    for (const old of [...pending.add(request)].slice(0, -pendingMax)) old.abort();
    try {
      const answer = await fetch(location.origin + location.pathname + form.getAttribute("action") + e.submitter.value, { method: "POST", headers, body, signal: request.signal });
      const isError = !answer.ok && answer.headers.get("Content-Type") === "application/json";
      const bytes = isError ? new TextEncoder().encode((await answer.json()).message) : new Uint8Array(await answer.arrayBuffer());
      answered(textOf(bytes) || "(an empty answer)", answer.ok ? "good" : "bad");
      connect();
    } catch (error) {
      answered(`no answer: ${error.message}`, "bad");
    } finally {
      pending.delete(request);
    }
  });

  // The branches of the state that the user has folded or unfolded stay so.
  const unfolded = new Map();
  document.addEventListener("click", (e) => {
    const branch = e.target.closest("summary")?.parentElement;
    if (branch) unfolded.set(branch.dataset.path, !branch.open);
  });

  const show = () => {
    for (const [id, html] of newest) {
      const part = document.getElementById(id);
      if (!part) continue;
      const want = part.cloneNode(false);
      want.innerHTML = html;
      for (const branch of want.querySelectorAll("details")) branch.open = unfolded.get(branch.dataset.path) ?? branch.open;
      morph(part, want);
    }
    prepareForm();
    fold();
    asked = false;
  };

  const tell = (words, stale) => {
    if (said.textContent !== words) said.textContent = words;
    document.body.classList.toggle("stale", stale);
  };

  const connect = (filtered) => {
    events?.close();
    const mine = (events = new EventSource("events" + location.search));
    events.addEventListener("part", (e) => {
      const part = JSON.parse(e.data);
      newest.set(part.id, part.html);
    });
    events.addEventListener("time", (e) => {
      const now = JSON.parse(e.data);
      [asked, filtered] = [filtered, false];
      show();
      last = Date.now();
      clock.textContent = now.old || now.clock;
      document.title = now.title;
      tell(now.old ? "old data, from" : "live,", !!now.old);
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

  // Another part of the state is shown without a new page, so that the form keeps its text.
  document.addEventListener("click", (e) => {
    if (!e.target.matches('#tree a[href^="./?"]') || e.ctrlKey || e.metaKey || e.shiftKey) return;
    e.preventDefault();
    history.pushState(null, "", e.target.getAttribute("href"));
    document.querySelector("#tree .pane").scrollTop = 0;
    connect();
  });
  addEventListener("popstate", () => connect());

  let typing;
  document.addEventListener("input", (e) => {
    if (e.target.name !== "filter") return;
    clearTimeout(typing);
    typing = setTimeout(() => {
      history.replaceState(null, "", "./?" + new URLSearchParams({ filter: e.target.value }));
      connect(true);
    }, 150);
  });

  // The next update puts the headline back.
  setInterval(() => {
    if (Date.now() - last <= 4000 || said.textContent === "no update since") return;
    tell("no update since", true);
    Object.assign(document.querySelector(".headline h1"), { textContent: "No connection", className: "bad" });
    document.querySelector(".headline p").textContent = `The data below is from ${clock.textContent}.`;
    if (!document.hidden) document.title = "No connection · Diarchy";
  }, 1000);
})();
