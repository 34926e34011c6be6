// Lists pods from Node.js. docs/how-to/clients.md shows how to run it, and how to get credentials.
const { readFileSync } = require("node:fs");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

async function main() {
  const { ORCHESTRA_SERVER, ORCHESTRA_CA_FILE, ORCHESTRA_TOKEN } = process.env;
  if (!ORCHESTRA_SERVER || !ORCHESTRA_CA_FILE || !ORCHESTRA_TOKEN) {
    throw new Error("set ORCHESTRA_SERVER, ORCHESTRA_CA_FILE and ORCHESTRA_TOKEN");
  }
  const definition = loader.loadSync("orchestra/pb/api_v1.proto", { includeDirs: ["protos"], arrays: true });
  const { Objects } = grpc.loadPackageDefinition(definition).orchestra.api.v1;
  // Every master's certificate has the name orchestra.cluster.
  const objects = new Objects(ORCHESTRA_SERVER, grpc.credentials.createSsl(readFileSync(ORCHESTRA_CA_FILE)), {
    "grpc.ssl_target_name_override": "orchestra.cluster",
  });
  const metadata = new grpc.Metadata();
  metadata.set("authorization", `Bearer ${ORCHESTRA_TOKEN}`);

  const list = promisify(objects.list).bind(objects);
  const request = { kind: "POD", namespace: "default" };
  do {
    const page = await list(request, metadata, { deadline: Date.now() + 60_000 });
    for (const { pod } of page.items) {
      console.log(pod.metadata.name, pod.status.phase, pod.spec.nodeName ?? "");
    }
    request.continue = page.metadata.continue;
  } while (request.continue);
  objects.close();
}

main().catch((error) => {
  console.error(error.message);
  process.exit(1);
});
