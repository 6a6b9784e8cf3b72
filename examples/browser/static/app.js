import { provideFile } from "./file.js";

const element = id => document.getElementById(id);
let shownVersion = 0;
let latestCall = 0;

// The Go program reads these settings, and adds put, get, getLocal, listLocal and setOffline.
const app = {
  gateways: location.origin.replace(/^http/, "ws") + "/skiff/",
  caFile: "/ca.pem",
  // A real page gets its token from its backend, after the user has logged in.
  token: new URLSearchParams(location.hash.slice(1)).get("token"),

  async onProgress(version, connected) {
    element("controls").disabled = false;
    element("status").textContent = connected ? "Connected" : "Disconnected: the copy may be stale";
    if (version === shownVersion) return;
    shownVersion = version;
    const notes = await app.listLocal();
    element("notes").replaceChildren(...notes.map(listItem));
  },

  onFailure(message) {
    element("controls").disabled = true;
    element("status").textContent = "Failed: " + message;
  },
};

function listItem([name, text]) {
  const item = document.createElement("li");
  item.textContent = `${name}: ${text}`; // never innerHTML: other visitors write the notes
  return item;
}

// describeCall calls a method of the Go program, and returns its outcome as text.
async function describeCall(method) {
  try {
    const value = await app[method](element("name").value, element("text").value);
    return method === "put" ? "Committed" : "Value: " + value;
  } catch (error) {
    return "Error: " + error.message;
  }
}

async function submit(event) {
  event.preventDefault();
  const call = ++latestCall;
  element("result").textContent = "Waiting…";
  const outcome = await describeCall(event.submitter.id);
  if (call === latestCall) element("result").textContent = outcome;
}

async function fetchText(path) {
  const response = await fetch(path);
  if (!response.ok) throw new Error(`${path}: HTTP status ${response.status}`);
  return response.text();
}

async function start() {
  if (!app.token) throw new Error("no token; open the whole address that the command has printed");
  app.nodes = await fetchText("nodes");
  provideFile(app.caFile, await fetchText("ca.pem"));
  const go = new Go();
  const { instance } = await WebAssembly.instantiateStreaming(fetch("page.wasm"), go.importObject);
  await go.run(instance);
  throw new Error("the program has exited; see the browser's console");
}

window.app = app;
window.onhashchange = () => location.reload(); // a new token
element("form").onsubmit = submit;
element("offline").onchange = event => app.setOffline(event.target.checked);
start().catch(error => app.onFailure(error.message));
