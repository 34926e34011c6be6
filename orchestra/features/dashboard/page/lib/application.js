/** Turns the fields of the form that deploys an image into Kubernetes objects, without any request. */

/**
 * The form's fields as they were typed.
 * @typedef {object} Form
 * @property {string} image
 * @property {string} name "" stands for a name that is derived from the image
 * @property {string} port
 * @property {string} host
 * @property {{ name: string, value: string, isSecret: boolean }[]} variables
 * @property {string} mountPath
 * @property {string} size of the volume, in GiB
 */

/** @typedef {Record<string, string>} Problems messages by field; a variable's field is `variable-INDEX` */

/** @type {Form} */
export const EMPTY_FORM = {
  image: "",
  name: "",
  port: "",
  host: "",
  variables: [],
  mountPath: "",
  size: "1",
};
/** The label by which the form recognizes the objects that it has made. */
export const MANAGED_BY = { key: "app.kubernetes.io/managed-by", value: "orchestra-dashboard" };
/** The annotation that makes the cluster obtain an Ingress's certificate. */
export const CERTIFICATE = "orchestra.dev/certificate";

const NAME_LENGTH_MAX = 63;
// With "-tls" after it, a host name is the name of a Secret, which has at most 253 characters.
const HOST_LENGTH_MAX = 249;
const SIZE_GIB_MAX = 2 ** 20;
// [REGISTRY[:PORT]/]PATH[:TAG][@DIGEST]
const IMAGE = /^([\w.-]+(:\d+)?\/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]{0,127})?(@[a-z0-9]+:[0-9a-f]{32,})?$/;
const HOST_LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

/**
 * Returns the application's name: the typed one, or else the last part of the image's path.
 * @param {Form} form
 */
export function nameOf({ name, image }) {
  const last = image.trim().split("@")[0]?.split("/").at(-1)?.split(":")[0] ?? "";
  const derived = last
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .slice(0, NAME_LENGTH_MAX);
  return name.trim() || derived.replace(/^-+|-+$/g, "");
}

/**
 * Reads a host name as `orchestra expose --host` does: upper case, a final dot, international letters and a
 * pasted URL are understood.
 * @param {string} typed
 * @returns {{ host: string, problem?: string }}
 */
export function readHost(typed) {
  const text = typed.trim();
  if (!text) return { host: "" };
  const address = /^https?:\/\//i.test(text) ? text : `https://${text}`;
  const url = URL.canParse(address) ? new URL(address) : undefined;
  const host = url?.hostname.replace(/\.$/, "") ?? "";
  if (/^\[|^[\d.]+$/.test(host))
    return { host, problem: "Enter a name such as app.example.org, not an address." };
  if (
    !url ||
    url.username ||
    host.length > HOST_LENGTH_MAX ||
    !host.split(".").every((it) => HOST_LABEL.test(it))
  ) {
    return { host, problem: "Enter one name of letters, digits, hyphens and dots, such as app.example.org." };
  }
  if (url.pathname !== "/")
    return { host, problem: `Leave out the path. The application gets all requests for ${host}.` };
  return { host };
}

/**
 * Returns what is wrong with the fields.
 * @param {Form} form
 * @returns {Problems}
 */
export function problemsOf(form) {
  /** @type {Problems} */
  const problems = {};
  const image = form.image.trim();
  if (!IMAGE.test(image)) {
    problems.image = `Enter ${image ? "only the name of an image, in lower case" : "an image"}, such as nginx:1.27.`;
  }
  const name = nameOf(form);
  // The name of a Service is the strictest of the objects' names.
  const isValidName = name.length <= NAME_LENGTH_MAX && /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/.test(name);
  if (!isValidName && (form.name.trim() || !problems.image)) {
    problems.name = `Use up to ${NAME_LENGTH_MAX} lower-case letters, digits and hyphens, with no hyphen at either end.`;
  }
  const port = form.port.trim();
  if (port && !(/^\d+$/.test(port) && Number(port) >= 1 && Number(port) <= 65535)) {
    problems.port = "Enter one number from 1 to 65535.";
  }
  if (!port && form.host.trim())
    problems.port = "Enter the container's port, to which requests for the host name are sent.";
  const { problem: hostProblem } = readHost(form.host);
  if (hostProblem) problems.host = hostProblem;
  const names = form.variables.map((variable) => variable.name.trim());
  names.forEach((each, index) => {
    if (!each && !form.variables[index]?.value) return;
    // These are the characters that the key of a Secret may have too.
    if (!/^[\w.-]+$/.test(each))
      problems[`variable-${index}`] = "A name has only letters, digits, underscores, hyphens and dots.";
    else if (names.indexOf(each) < index) problems[`variable-${index}`] = `${each} is set twice.`;
  });
  const mountPath = form.mountPath.trim();
  if (mountPath && !/^\/+[^/:][^:]*$/.test(mountPath)) {
    problems.mountPath = "Enter one absolute path inside the container, such as /data.";
  }
  if (mountPath && !mebibytesOf(form)) problems.size = "Enter a number such as 10 or 0.5.";
  return problems;
}

/**
 * Returns the size of the volume, or 0 if the field is not valid.
 * @param {Form} form
 */
function mebibytesOf({ size }) {
  const gibibytes = /^\d*\.?\d+$/.test(size.trim()) ? Number(size) : 0;
  return gibibytes <= SIZE_GIB_MAX ? Math.ceil(gibibytes * 1024) : 0;
}

/**
 * Returns every object that the form can make, in the order in which they are created. `body` is undefined
 * for those that these fields do not call for. The Deployment is last, so it exists only if all others do.
 * @param {Form} form valid fields
 * @param {string} namespace
 * @param {{ secretName: string, issuer?: string }} [certificate] the one that the host has already
 * @returns {{ apiVersion: string, kind: string, metadata: Json, body?: Json }[]}
 */
export function objectsOf(form, namespace, certificate) {
  const name = nameOf(form);
  const port = Number(form.port);
  const { host } = readHost(form.host);
  const mountPath = form.mountPath.trim();
  const variables = form.variables
    .map((each) => ({ ...each, name: each.name.trim() }))
    .filter((each) => each.name);
  const secrets = variables.filter((variable) => variable.isSecret);
  const selector = { app: name };
  /** @param {string} suffix */
  const metadata = (suffix = "") => ({
    name: name + suffix,
    namespace,
    labels: { ...selector, [MANAGED_BY.key]: MANAGED_BY.value },
  });

  /** @param {Form["variables"][number]} variable */
  const envVar = ({ name: key, value, isSecret }) =>
    isSecret
      ? { name: key, valueFrom: { secretKeyRef: { name: `${name}-env`, key } } }
      : // Kubernetes would expand `$(NAME)`, and shorten `$$` to `$`.
        { name: key, value: value.replace(/\$(?=[$(])/g, "$$$$") };
  const container = {
    name,
    image: form.image.trim(),
    ...(port && {
      ports: [{ containerPort: port }],
      readinessProbe: { tcpSocket: { port }, periodSeconds: 5 },
    }),
    ...(variables.length && { env: variables.map(envVar) }),
    ...(mountPath && { volumeMounts: [{ name: "data", mountPath }] }),
  };
  const pod = {
    // With links, a Service `gitea` would set GITEA_PORT to a URL, and many images read such a variable.
    enableServiceLinks: false,
    containers: [container],
    ...(mountPath && { volumes: [{ name: "data", persistentVolumeClaim: { claimName: `${name}-data` } }] }),
  };
  const deployment = {
    replicas: 1,
    // Two containers must never open the same data. Recreate ends the old pod first in an update, and
    // the claim's access mode also holds back a pod that replaces a deleted or evicted one.
    ...(mountPath && { strategy: { type: "Recreate" } }),
    selector: { matchLabels: selector },
    template: { metadata: { labels: selector }, spec: pod },
  };
  const mebibytes = mebibytesOf(form);
  const storage = mebibytes % 1024 ? `${mebibytes}Mi` : `${mebibytes / 1024}Gi`;
  const claim = { accessModes: ["ReadWriteOncePod"], resources: { requests: { storage } } };
  const { secretName, issuer } = certificate ?? { secretName: `${host}-tls`, issuer: "auto" };
  const backend = { service: { name, port: { number: port } } };
  const ingress = {
    tls: [{ hosts: [host], secretName }],
    rules: [{ host, http: { paths: [{ path: "/", pathType: "Prefix", backend }] } }],
  };
  const stringData = Object.fromEntries(secrets.map((each) => [each.name, each.value]));
  return [
    {
      apiVersion: "v1",
      kind: "PersistentVolumeClaim",
      metadata: metadata("-data"),
      body: mountPath ? { spec: claim } : undefined,
    },
    {
      apiVersion: "v1",
      kind: "Secret",
      metadata: metadata("-env"),
      body: secrets.length ? { stringData } : undefined,
    },
    {
      apiVersion: "v1",
      kind: "Service",
      metadata: metadata(),
      body: port ? { spec: { selector, ports: [{ port, targetPort: port }] } } : undefined,
    },
    {
      apiVersion: "networking.k8s.io/v1",
      kind: "Ingress",
      metadata: { ...metadata(), ...(issuer && { annotations: { [CERTIFICATE]: issuer } }) },
      body: host ? { spec: ingress } : undefined,
    },
    { apiVersion: "apps/v1", kind: "Deployment", metadata: metadata(), body: { spec: deployment } },
  ];
}
