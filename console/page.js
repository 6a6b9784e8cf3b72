"use strict";
// The page polls the server for a view (view.go) once a second, and renders it. Strings from the
// server are only inserted as text, never as HTML.
const $ = id => document.getElementById(id);
function make(ns, tag, attrs = {}, ...kids) {
  const e = document.createElementNS(ns, tag);
  for (const k in attrs) k === "text" ? setText(e, attrs[k]) : e.setAttribute(k, attrs[k]);
  e.append(...kids);
  return e;
}
function setText(e, text) { // a long address may wrap, but not inside its port: 9490 would read as 94
  const pieces = e instanceof HTMLElement ? String(text).split(/(:\d+|\/tcp\/\d+)/) : [text];
  e.replaceChildren(...pieces.map((piece, i) => i % 2 ? el("span", { class: "port" }, piece) : piece).filter(piece => piece !== ""));
}
const el = (...a) => make("http://www.w3.org/1999/xhtml", ...a);
const dr = (...a) => make("http://www.w3.org/2000/svg", ...a);
const set = (e, text) => { if (e.textContent !== text) setText(e, text); };
const swap = (e, ...kids) => { if (e.textContent !== kids.map(k => k.textContent).join("")) e.replaceChildren(...kids); };
const num = n => n < 10 && n % 1 ? n.toFixed(1) : Math.round(n).toLocaleString("en");
const clock = t => new Date((t + v.Offset) * 1000).toISOString().slice(11, 16); // in the server's time zone, like its texts
const day = t => new Date((t + v.Offset) * 1000).toUTCString().slice(5, 11); // such as "04 May"
const urlOf = name => location.origin + location.pathname.replace(/[^/]*$/, name); // fetch refuses the credentials that the page's URL may have
const still = matchMedia("(prefers-reduced-motion: reduce)");

// The icons differ in shape, not only in colour. Each is 16 by 16.
const signs = {
  ok: ["water", "M2 8.5l4 4 8-9"],
  warn: ["warn", "M8 1.5L15 14H1zM8 6v4M8 11.8v.4"],
  bad: ["bad", "M8 1.7a6.3 6.3 0 1 0 .01 0M5.7 5.7l4.6 4.6M10.3 5.7l-4.6 4.6"],
  wait: ["water", "M8 1.7a6.3 6.3 0 1 0 .01 0M8 4.6V8l2.6 1.6"],
  lead: ["water", "M4 15V2l9 3.5L4 9"],
  join: ["water", "M8 2v12M2 8h12"],
  leave: ["soft", "M2 8h12"],
  copy: ["water", "M8 2v11M3 8.5L8 13.5l5-5"],
};
const ink = kind => `var(--${signs[kind][0]})`;
const sign = (kind, size = 16, more = {}) => dr("svg", { width: size, height: size, viewBox: "0 0 16 16", "aria-hidden": true, ...more },
  dr("path", { d: signs[kind][1], fill: kind === "lead" ? ink(kind) : "none", stroke: ink(kind), "stroke-width": 1.8, "stroke-linejoin": "round", "stroke-linecap": "round" }));

let v = null; // the latest view
let parts = []; // the DOM elements of each member
let column = false, R = 32;

// ---- Animation: replays a write or an election in slow motion. Entries are dots, acks and votes are ticks. ----
let round = { have: 0 }, flights = [], drawing = false, term = 0; // term is the latest leader's term

function begin(votes) {
  const hub = v.Leader, now = performance.now(), others = v.Members.map((m, i) => i).filter(i => i !== hub && v.Members[i].Reached);
  round = { votes, have: 1, at: now };
  if (still.matches) { flights = []; return others.forEach(arrive); }
  const yes = (from, at, took) => ({ kind: "yes", from, to: hub, at, took, land: () => round.have++ });
  if (votes) {
    flights = others.filter(i => v.Members[i].Votes).slice(0, v.Majority - 1).map((i, n) => yes(i, now + 700 + n * 350, 1200));
  } else {
    flights = others.map((i, n) => {
      const m = v.Members[i], took = m.Slow ? 2600 : 1000 + n % 3 * 180;
      return { kind: m.Transfer ? "part" : "write", from: hub, to: i, at: now + 150, took, land: at => { arrive(i); if (m.Votes && !m.Transfer) flights.push(yes(i, at + 100, took * .9)); } };
    });
  }
  if (!drawing) requestAnimationFrame(frame);
}
function frame(now) {
  const landed = flights.filter(f => now >= f.at + f.took);
  flights = flights.filter(f => !landed.includes(f));
  landed.forEach(f => f.land(now));
  if (landed.length) { drawStill(); drawCount(); }
  drawMoving(now);
  if (drawing = flights.length > 0) requestAnimationFrame(frame);
}
function follow(old) { // animates the changes since the previous view
  if (!old || v.Leader < 0) { flights = []; return v.Members.forEach((_, i) => arrive(i)); }
  const elected = term && v.Term > term;
  term = v.Term;
  if (elected && v.Members.length > 1) return begin(true);
  const written = v.Playground ? JSON.stringify(v.Members[v.Leader].Keys) !== JSON.stringify(old.Members[v.Leader]?.Keys) : v.Written > old.Written;
  if (written && (v.Playground || !flights.length && performance.now() - (round.at || 0) > 5000)) { arrive(v.Leader); return begin(false); }
  v.Members.forEach((_, i) => { if (!flights.some(f => f.kind === "write" && f.to === i)) arrive(i); });
}
function arrive(i) { // shows a member's keys
  const m = v.Members[i];
  if (v.Playground) swap(parts[i].keys, ...(m.Keys || []).map(([k, x]) => el("li", { text: `${k} = ${x}` })), ...m.KeysNote ? [el("li", { class: "note", text: m.KeysNote })] : []);
}

// ---- Cluster diagram: members have fixed positions, and arcs connect them to the leader. ----
function rise(k) { // height of the arc between members that are k positions apart
  return 78 - 4 * v.Members.length + (k - 1) * Math.min(32, 105 / (v.Members.length - 2 || 1));
}
function arc(a, b) { // above or left of the members; returns the SVG path, and the point at t in [0, 1]
  const h = column ? Math.min(70, 16 + Math.abs(a.y - b.y) * .12) : rise(Math.abs(a.i - b.i));
  const p = column ? [[a.x - R, a.y], [a.x - R - h, a.y], [b.x - R - h, b.y], [b.x - R, b.y]] : [[a.x, a.y - R], [a.x, a.y - R - h], [b.x, b.y - R - h], [b.x, b.y - R]];
  const at = t => [0, 1].map(k => (1 - t) ** 3 * p[0][k] + 3 * (1 - t) ** 2 * t * p[1][k] + 3 * (1 - t) * t * t * p[2][k] + t ** 3 * p[3][k]);
  return { d: `M${p[0]}C${p[1]} ${p[2]} ${p[3]}`, at };
}
const electing = () => round.votes && flights.length > 0;
function disc(m, i) { // the fill level shows catch-up progress; a dashed edge marks a nonvoter
  const leads = i === v.Leader && !electing(), edge = !m.Runs ? "var(--bad)" : m.Slow || !m.Reached && v.Leader >= 0 ? "var(--warn)" : "var(--water)";
  const f = m.Runs ? m.Full : 0, y = R - 2 * R * f, x = Math.sqrt(Math.max(0, R * R - y * y)), g = dr("g", { transform: `translate(${parts[i].x} ${parts[i].y})` });
  g.append(dr("circle", { r: R, fill: leads ? "var(--water)" : f === 1 ? "var(--wash)" : "var(--paper)" }));
  if (f > 0 && f < 1) g.append(dr("path", { d: `M${-x} ${y}A${R} ${R} 0 ${f > .5 ? 1 : 0} 0 ${x} ${y}Z`, fill: "var(--wash)" }));
  g.append(dr("circle", { r: R, fill: "none", stroke: edge, "stroke-width": 2, "stroke-dasharray": m.Votes ? "none" : "4 4" }));
  const mark = leads ? "M-6 12V-12L10 -5L-6 2" : !m.Runs ? "M-8 -8L8 8M8 -8L-8 8" : m.Slow ? "M0 -10V3M0 10v.2" : "";
  if (m.Transfer) g.append(dr("text", { text: num(f * 100) + " %", y: 5, "text-anchor": "middle", fill: "var(--ink)", "font-size": column ? 10 : 14, "font-weight": 600 }));
  else g.append(dr("path", { d: mark, fill: leads ? "var(--paper)" : "none", stroke: leads ? "var(--paper)" : edge, "stroke-width": 2.5, "stroke-linejoin": "round", "stroke-linecap": "round", transform: column ? "scale(.7)" : "" }));
  return g;
}
function drawStill() {
  const box = $("picture").getBoundingClientRect(), lines = [], hub = v.Leader < 0 ? v.Members.findIndex(m => m.Runs) : v.Leader;
  for (const p of parts) { const r = p.spot.getBoundingClientRect(); p.x = r.x - box.x + r.width / 2; p.y = r.y - box.y + r.height / 2; }
  for (const a of parts) for (const b of parts) {
    if (a.i >= b.i) continue;
    const cut = (v.Cuts || []).some(c => c[0] === a.i && c[1] === b.i), far = a.i === hub ? b : a, used = a.i === hub || b.i === hub, l = arc(a, b);
    if (!used && !v.Playground) continue;
    // Solid means that the link works, also if it carries no replication. The leader's links are bolder.
    const replicates = used && v.Leader >= 0 && v.Members[far.i].Reached;
    const works = !cut && (v.Playground ? v.Members[a.i].Runs && v.Members[b.i].Runs : replicates);
    lines.push(dr("path", { d: l.d, fill: "none", stroke: cut ? "var(--bad)" : "var(--soft)", "stroke-width": replicates || cut ? 1.75 : 1, "stroke-dasharray": works ? "none" : cut ? "8 8" : "2 6" }));
    const button = parts.cuts?.[a.i + "-" + b.i];
    if (!button) continue;
    [button.style.left, button.style.top] = l.at(.5).map(n => n + "px");
    set(button, cut ? "Reconnect" : "Disconnect");
    button.classList.toggle("open", cut);
    button.setAttribute("aria-label", `${button.textContent} ${v.Members[a.i].Name[1]} and ${v.Members[b.i].Name[1]}`);
  }
  $("still").replaceChildren(...lines, ...v.Members.map(disc));
}
function drawMoving(now) { // a write is a dot, an ack or vote is a tick, a snapshot chunk is a square
  $("moving").replaceChildren(...flights.filter(f => f.at <= now).map(f => {
    const p = (now - f.at) / f.took, e = p < .5 ? 2 * p * p : 1 - 2 * (1 - p) ** 2, at = `translate(${arc(parts[f.from], parts[f.to]).at(e)})`;
    return f.kind === "yes" ? dr("path", { d: "M-6 0l4 5 8-9", fill: "none", stroke: "var(--ink)", "stroke-width": 2.5, "stroke-linecap": "round", transform: at })
      : f.kind === "part" ? dr("rect", { x: -4, y: -4, width: 8, height: 8, fill: "var(--water)", transform: at })
      : dr("circle", { r: 6, fill: "var(--water)", stroke: "var(--paper)", "stroke-width": 1.5, transform: at });
  }));
}
function drawCount() { // the quorum counter at the leader, for both acks and votes
  const n = v.Voters, k = v.Majority, have = flights.length ? round.have : v.Members.filter(m => m.Votes && m.Reached && !m.Transfer).length, w = n > 5 ? 5 : n > 3 || R < 32 ? 8 : 12, step = w + (n > 5 ? 3 : 4);
  parts.forEach((p, i) => {
    p.count.hidden = i !== v.Leader || n < 2;
    p.state.hidden = !p.count.hidden;
    if (p.count.hidden) return;
    const boxes = dr("svg", { width: n * step + 4, height: 18, "aria-hidden": true });
    for (let b = 0; b < n; b++) boxes.append(dr("rect", { x: b * step + (b >= k ? 6 : 1), y: 3, width: w, height: 12, rx: 2.5, "stroke-width": 1.5, fill: b < have ? "var(--water)" : "none", stroke: b < have ? "var(--water)" : "var(--soft)" }));
    boxes.append(dr("path", { d: `M${k * step + 1.5} 0V18`, stroke: "var(--ink)", "stroke-width": 1.5 }));
    p.count.replaceChildren(boxes, el("b", { text: have < k || v.Sign === "bad" ? "" : round.votes ? "elected" : "committed" }));
  });
  if (v.Leader < 0) return;
  set(parts[v.Leader].role, electing() ? "candidate" : v.Members[v.Leader].Role);
  set($("caption"), electing() ? `An election, in slow motion: a candidate becomes the leader with ${k} of ${n} votes.` : still.matches ? v.Caption.replace(", in slow motion", "") : v.Caption);
}

// ---- Charts: four curves over ten minutes, with a shared time axis and event markers. ----
let cursor = null; // seconds before now
const H = 40, step = 68, lanes = 3; // height of a curve and of its row; rows of event icons
function drawCurve(out, data, x, y0, top, key, local) { // local selects the samples of this node only, which are dashed
  let line = "", area = "", last = null; // a gap where nothing was measured
  for (const d of data) {
    const p = `${x(d.t).toFixed(1)} ${(y0 - d[key] / top * H).toFixed(1)}`;
    if (last && d.t - last.t <= 10 && (key !== "c" && !!d.l) === local) {
      line += (line.endsWith(last.p) ? "L" : `M${last.p}L`) + p;
      area += `M${last.p}L${p}V${y0}H${x(last.t).toFixed(1)}Z`;
    }
    last = { t: d.t, p };
  }
  if (!local) out.append(dr("path", { d: area, fill: "var(--wash)", opacity: .5 }));
  out.append(dr("path", { d: line, fill: "none", stroke: local ? "var(--soft)" : "var(--water)", "stroke-width": local ? 1 : 1.5, "stroke-dasharray": local ? "3 2" : "none", "stroke-linejoin": "round" }));
}
function drawFailures(out, data, x, y0, top) { // one bar for each sample; even a few failures get 2 px
  const bars = data.filter(d => d.f > 0).map(d => `M${x(d.t).toFixed(1)} ${y0}v${-Math.max(2, d.f / top * H).toFixed(1)}`);
  out.append(dr("path", { class: "failures", d: bars.join(""), stroke: "var(--bad)", "stroke-width": 2 }));
}
function drawEvents(out, x, rows) { // icons keep their time position; nearby icons are stacked, the latest on top
  const taken = Array(lanes).fill(Infinity);
  for (const e of (v.Notes || []).filter(e => e.At > v.Now - 600).reverse()) {
    const at = x(e.At), lane = taken.findIndex(left => left - at >= 15);
    out.append(dr("path", { d: rows.map((_, r) => `M${at} ${r * step + 22}v${H}`).join(""), stroke: ink(e.Sign), "stroke-dasharray": "2 3" }));
    if (lane < 0) continue;
    taken[lane] = at;
    out.append(sign(e.Sign, 14, { class: "event", x: at - 7, y: rows.length * step + 20 + lane * 16 }));
  }
}
function drawCurves() {
  const W = $("curves").clientWidth, out = dr("svg", {}), x = t => (t - v.Now + 600) / 600 * W, data = v.Samples.filter(d => d.t > v.Now - 600);
  const sampleAt = t => data.findLast(d => d.t <= t && d.t > t - 10), latest = !v.Unmeasured && data.at(-1)?.t > v.Now - 10 ? data.at(-1) : undefined;
  const at = cursor == null ? latest : sampleAt(v.Now - cursor), ms = n => num(n) + " ms";
  const scoped = text => at.l ? text + " (this node only)" : text;
  const rows = [
    ["Log entries committed/s", at && num(at.c), "c"],
    ["Writes/s", at && scoped(num(at.w)), "w"],
    ["Reads/s", at && scoped(num(at.r)), "r"],
    ["Write latency", at && scoped(at.a ? `p50 ${ms(at.a)}, p99 ${ms(at.b)}` : "no writes"), "b", "a"],
  ];
  const end = rows.length * step, failed = key => key === "w" && at?.f > 0 ? `+ ${num(at.f)} failed` : "";
  drawEvents(out, x, rows);
  rows.forEach(([name, value, ...keys], r) => {
    const y0 = r * step + 22 + H, writes = keys[0] === "w";
    const most = Math.max(0, ...data.map(d => Math.max(d[keys[0]], writes ? d.f : 0))), top = Math.max(1, most) * 1.08;
    for (const key of keys) for (const local of [false, true]) drawCurve(out, data, x, y0, top, key, local);
    out.append(dr("path", { d: `M0 ${y0}H${W}`, stroke: "var(--line)" }), dr("text", { y: r * step + 14 }, dr("tspan", { text: name + "  " }),
      dr("tspan", { class: "value", text: value ?? "not measured", dx: 6 }), dr("tspan", { class: "failed", text: failed(keys[0]), dx: 8 })));
    if (writes) drawFailures(out, data, x, y0, top);
    if (W > 500 && most) out.append(dr("text", { x: W, y: r * step + 14, "text-anchor": "end", text: "max " + num(most) + (keys[1] ? " ms" : "") }));
  });
  for (let t = Math.ceil((v.Now - 590) / 120) * 120; x(t) < W - 50; t += 120) out.append(dr("text", { x: x(t), y: end + 12, "text-anchor": "middle", text: clock(t) }));
  out.append(dr("text", { x: W, y: end + 12, "text-anchor": "end", text: "now" }));
  if (cursor != null) out.append(dr("path", { d: `M${x(v.Now - cursor)} 0V${end}`, stroke: "var(--ink)" }));
  out.setAttribute("width", W); out.setAttribute("height", end + 20 + lanes * 16);
  $("curves").classList.toggle("unmeasured", v.Unmeasured);
  $("local").hidden = !data.some(d => d.l);
  $("curves").replaceChildren(out);
  $("curves").setAttribute("aria-valuenow", 200 - Math.round((cursor || 0) / 3));
  $("curves").setAttribute("aria-valuetext", `${clock(v.Now - (cursor || 0))}: ` + rows.map(r => `${r[0]} ${r[1] ?? "not measured"} ${failed(r[2])}`.trim()).join(", "));
}
function point(seconds) { cursor = seconds == null ? null : Math.max(0, Math.min(600, seconds)); if (v && !v.Playground) drawCurves(); }

// ---- Everything else, once a second ----
let said = "";
function say(sign_, head, todo, command) {
  const name = v?.Group ? "Skiff " + v.Group : "Skiff", text = name + sign_ + head + todo + command;
  if (text === said) return; // screen readers announce each change
  said = text;
  $("answer").replaceChildren(sign(sign_, 32), el("h1", {}, ...head.split(/ (?!\d)/).flatMap(w => [el("span", { class: "word", text: w }), " "])),
    el("div", {}, el("p", { text: todo }), ...command ? [el("code", { text: command })] : []));
  document.title = (sign_ === "ok" ? "" : "! ") + name + ": " + head;
}
function show(next) {
  const old = v;
  v = next;
  document.body.className = "";
  say(v.Sign, v.Head, v.Todo, v.Command);
  set($("seen"), v.Seen);
  swap($("figures"), ...(v.Figures || []).map(([name, value]) => el("div", {}, el("dt", { text: name }), el("dd", { text: value }))));
  $("play").hidden = !v.Playground; $("below").hidden = v.Playground && !v.Notes; $("curves").parentElement.hidden = v.Playground;
  $("all").hidden = v.Playground || !v.Members;
  v.Members ||= [];
  if (JSON.stringify(old?.Members.map(m => [m.Title, m.Zone])) !== JSON.stringify(v.Members.map(m => [m.Title, m.Zone]))) build();
  v.Members.forEach((m, i) => {
    const p = parts[i];
    set(p.role, m.Role); set(p.state, m.State); set(p.error, m.Error);
    p.li.className = "member" + (i === v.Leader ? " leads" : "") + (m.Runs ? "" : " down") + (m.Slow ? " slow" : "");
    if (p.button) { set(p.button, m.Runs ? "Stop" : "Start"); p.button.setAttribute("aria-label", p.button.textContent + " " + m.Name[1]); }
  });
  follow(old);
  set($("folded"), v.Folded); set($("caption"), v.Caption); set($("hint"), performance.now() < notice[1] ? notice[0] : v.Hint);
  drawStill(); drawCount();
  if (!v.Playground) drawCurves();
  $("events").parentElement.hidden = !v.Notes;
  swap($("events"), ...(v.Notes || []).slice(-6).reverse().map(e => {
    const li = el("li", {}, sign(e.Sign), el("time", { text: e.At > v.Now - 12 * 3600 ? clock(e.At) : day(e.At) }), el("span", { text: e.Text }));
    li.onpointerenter = () => point(v.Now - e.At); // marks its time in the charts
    li.onpointerleave = () => point(null);
    return li;
  }));
  drawTable(v.Table);
  drawDisk(v.Disk);
  swap($("also"), ...v.Also ? [el("h2", { text: "Features in use" }), ...v.Also.map(([what, how]) => el("p", {}, what + " ", el("span", { class: "state", text: how })))] : []);
}
function drawTable([headings, ...rows]) { // a selection is lost if its elements are replaced or moved, or its text is set
  swap($("headings"), el("tr", {}, ...headings.map(text => el("th", { text }))));
  const body = $("rows"), selection = getSelection(), addresses = new Set(rows.map(row => row[0]));
  const old = new Map([...body.rows].map(tr => [tr.cells[0].textContent, tr]));
  for (const [address, tr] of old) if (!addresses.has(address)) tr.remove();
  rows.forEach((row, i) => {
    const tr = old.get(row[0]) ?? el("tr");
    if (body.rows[i] !== tr) body.insertBefore(tr, body.rows[i] ?? null);
    tr.className = v.Members.some(m => m.Title === row[0] && !m.Runs) ? "down" : "";
    const outdated = tr.cells[1]?.textContent !== row[1] || tr.cells[2]?.textContent.split(",")[0] !== (row[2] || "–").split(",")[0]; // a new role or state matters more than a selection
    row.forEach((text, k) => {
      const cell = tr.cells[k] ?? tr.insertCell(), selected = !selection.isCollapsed && [...cell.childNodes].some(node => selection.containsNode(node, true));
      if (!selected || outdated) set(cell, text || "–");
    });
  });
}
function drawDisk(d) { // the whole bar is the disk; log, state and other files fill it from the left
  if (!d) return swap($("disk"));
  const bar = dr("svg", { width: "100%", height: 10, "aria-hidden": true }, dr("rect", { width: "100%", height: 10, fill: "var(--line)" }));
  let x = 0;
  (d.Parts || []).forEach((part, i) => {
    bar.append(dr("rect", { x: x * 100 + "%", width: part * 100 + "%", height: 10, fill: ["var(--ink)", "var(--water)", "var(--soft)"][i] }));
    x += part;
  });
  swap($("disk"), el("h2", { text: d.Head }), ...d.Parts ? [bar] : [], el("p", { class: "state", text: d.Text }));
}
function build() { // called when the members or the window change
  const width = $("picture").parentElement.clientWidth, n = v.Members.length, each = width / n, longest = Math.max(...v.Members.map(m => m.Name[1].length));
  // A name must not break inside a word: 10.0.2.11 would read as 10.0.2.1. A bold digit takes up to 13 px, and the padding 12.
  const longestWord = Math.max(...v.Members.flatMap(m => m.Name[1].split(/-(?=\D)/)).map(word => word.length));
  column = each < Math.max(100, 6 * longest, 13 * longestWord + 12); R = column ? 15 : each < 150 ? 24 : 32;
  $("zones").style.maxWidth = column ? "400px" : n * 320 + "px";
  $("picture").className = (column ? "column" : "") + (longest > 20 || !column && each < 200 ? " small" : "");
  $("picture").style.paddingTop = column ? "" : n < 2 ? "0" : rise(n - 1) * .75 + 12 + "px";
  document.querySelectorAll(".cut").forEach(b => b.remove());
  flights = []; // they refer to the members by their positions
  parts = v.Members.map((m, i) => {
    const p = { i, spot: el("span", { class: "spot" }), role: el("p", { class: "role" }), state: el("p", { class: "state" }), error: el("p", { class: "error" }), count: el("p", { class: "count", hidden: "" }) };
    p.li = el("li", { title: m.Title }, p.spot, el("p", { class: "name" }, el("span", { text: m.Name[0] }), el("b", { text: m.Name[1] }), el("span", { text: m.Name[2] })), p.role, p.state, p.count, p.error);
    if (v.Playground) {
      p.button = el("button"); p.keys = el("ul", { class: "keys", "aria-label": "Keys of " + m.Name[1] });
      onToggle(p.button, () => change({ do: v.Members[i].Runs ? "stop" : "start", node: i }));
      p.li.append(p.button, p.keys);
    }
    return p;
  });
  const zones = v.Members.map(m => m.Zone).filter((z, i, all) => i === 0 || z !== all[i - 1]);
  $("zones").replaceChildren(...zones.map(zone => {
    const here = parts.filter(p => v.Members[p.i].Zone === zone), box = el("div", { class: "zone" }, el("ol", {}, ...here.map(p => p.li)), ...zone ? [el("h3", { text: "zone " + zone })] : []);
    box.style.flex = here.length;
    return box;
  }));
  if (!v.Playground) return;
  parts.cuts = {};
  for (const a of parts) for (const b of parts.slice(a.i + 1)) {
    const button = parts.cuts[a.i + "-" + b.i] = el("button", { class: "cut" });
    onToggle(button, () => change({ do: "cut", node: a.i, other: b.i }));
    $("picture").append(button);
  }
}

function onToggle(button, toggle) { button.onclick = e => { if (e.detail < 2) toggle(); }; } // a double click's second click would undo the first
function notify(text, ms) { notice = [text, performance.now() + ms]; set($("hint"), text); } // replaces the hint for a while
async function change(what) { // only in a playground
  if (what.do === "write") notify(`Writing ${what.key}: waiting for a quorum …`, Infinity);
  const mine = ++asked, answer = await fetch(urlOf("change"), { method: "POST", body: new URLSearchParams(what) }).catch(() => null);
  if (!answer) return notify("Nothing has changed: the demo has ended.", 5000);
  if (!answer.ok) return notify(await answer.text(), 5000);
  if (what.do === "write") notify(`Committed: ${what.key} = ${what.value}`, 3000);
  receive(mine, await answer.json());
}
$("play").onsubmit = e => {
  e.preventDefault();
  const value = $("value").value, [, text, count = 1] = value.match(/^(.*?)(?: (\d{1,9}))?$/s);
  change({ do: "write", key: $("key").value, value });
  $("value").value = `${text} ${+count + 1}`; // with the same value again, a partitioned node would look current
};
$("curves").onpointermove = e => point((1 - (e.clientX - $("curves").getBoundingClientRect().x) / $("curves").clientWidth) * 600);
$("curves").onpointerleave = $("curves").onblur = () => point(null);
$("curves").onkeydown = e => { const by = { ArrowLeft: 3, ArrowRight: -3, PageUp: 60, PageDown: -60 }[e.key]; if (by) { e.preventDefault(); point((cursor ?? 0) + by); } };
addEventListener("resize", () => {
  if (!v) return;
  const buttons = () => [...$("picture").querySelectorAll("button")], focused = buttons().indexOf(document.activeElement), now = v;
  v = null; // so that show builds the diagram again
  show(now);
  buttons()[focused]?.focus({ preventScroll: true });
  if (silent) unanswered();
});

let asked = 0, shown = 0, notice = ["", 0], silent = null; // silent is when the page's own node last answered, if it has stopped
let refusal = ""; // the HTTP status of the latest poll, if that was an error
let disconnected = false; // the latest poll has lost its connection, or got none; a timeout does not count
function receive(number, view) { // responses can arrive out of order
  if (number < shown) return;
  shown = number;
  show(view);
}
function unanswered() { // the page cannot tell a failed node from a failed proxy, or from its own network
  silent ??= v ? clock(v.Now) : new Date().toTimeString().slice(0, 5);
  document.body.className = "stale";
  if (v?.Playground && disconnected) return say("leave", "The demo has ended.", "To start a new one, run:", "skiff demo");
  say("bad", `No data from this node since ${silent}${refusal && ": HTTP status " + refusal}.`,
    "The data below is stale. Check your connection, and open the web UI of another member before you restart this one.", "");
}
async function ask() {
  const mine = ++asked;
  let view = null, pending = true;
  // A poll takes seconds if another member is unreachable. A ping distinguishes that from a frozen node.
  (async () => {
    for (;;) {
      await new Promise(wake => setTimeout(wake, 500));
      if (!pending) return;
      await fetch(urlOf("ping"), { signal: AbortSignal.timeout(1500) }).catch(() => pending && unanswered());
    }
  })();
  try {
    const answer = await fetch(urlOf("state"), { signal: AbortSignal.timeout(10000) });
    refusal = answer.ok ? "" : answer.status;
    disconnected = false;
    if (answer.ok) view = await answer.json();
  } catch (e) { refusal = ""; disconnected = e instanceof TypeError; }
  pending = false;
  setTimeout(ask, 1000);
  if (!view) return unanswered();
  silent = null;
  receive(mine, view);
}
ask();
