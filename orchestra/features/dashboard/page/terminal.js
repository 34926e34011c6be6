/** The page of one terminal: a shell in the container that its address names, over Kubernetes' channels. */

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { openSocket } from "./lib/api.js";
import { PODS, pathOf } from "./lib/kinds.js";
import { withoutEscapes } from "./lib/logs.js";
import { markAsShowing } from "./lib/session.js";
import { checkSession } from "./lib/session-checks.js";

const [STDIN, STDOUT, STATUS, RESIZE] = [0, 1, 3, 4];
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

markAsShowing();
const given = new URLSearchParams(location.hash.slice(1));
const [namespace, pod, container] = ["namespace", "pod", "container"].map((name) => given.get(name) ?? "");
document.title = `${pod} · Terminal`;

const element = /** @type {HTMLElement} */ (document.getElementById("terminal"));
const { fontFamily, backgroundColor, color } = getComputedStyle(document.body);
const terminal = new Terminal({
  fontFamily,
  fontSize: 13,
  cursorBlink: true,
  screenReaderMode: given.has("spoken"),
  minimumContrastRatio: 4.5,
  theme: { background: backgroundColor, foreground: color },
});
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(element);
// A shell needs Tab, so this is the keyboard's way out.
terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
fit.fit();
new ResizeObserver(() => fit.fit()).observe(element);
terminal.focus();

const query = { container, command: SHELL, stdin: true, stdout: true, tty: true };
const socket = openSocket(pathOf(PODS, namespace, pod ?? "", "exec"), query, "v5.channel.k8s.io");

/**
 * @param {number} channel
 * @param {string} text
 */
function write(channel, text) {
  if (socket.readyState === WebSocket.OPEN)
    socket.send(new TextEncoder().encode(String.fromCharCode(channel) + text));
}

const tellSize = () => write(RESIZE, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
terminal.onData((text) => write(STDIN, text));
terminal.onResize(tellSize);

let outcome = "No terminal could be opened: the container does not run, or you may not open one.";
socket.onopen = () => {
  outcome = "The connection has ended.";
  tellSize();
};
socket.onmessage = (event) => {
  const message = new Uint8Array(event.data);
  if (message[0] === STDOUT) terminal.write(message.subarray(1));
  if (message[0] === STATUS && message.length > 1) {
    outcome = JSON.parse(new TextDecoder().decode(message.subarray(1))).message ?? "The shell has ended.";
  }
};
socket.onclose = () => {
  terminal.write(`\r\n\x1b[0;33m${withoutEscapes(outcome)}\x1b[0m\x1b[?25l\r\n`);
  checkSession();
};
