// Calls a master from Node.js and prints, as a line of JSON, what came of it: node client.js PROTOS ADDRESS
"use strict";

const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const [protos, address] = process.argv.slice(2);
const definition = loader.loadSync("orchestra/pb/api_v1.proto", { includeDirs: [protos], enums: String, arrays: true });
const { Objects } = grpc.loadPackageDefinition(definition).orchestra.api.v1;
const client = new Objects(address, grpc.credentials.createInsecure());

// The large value needs several frames and more than the first window in both directions.
const data = { large: "x".repeat(500000), text: "größer" };

function call(method, request) {
  return new Promise((resolve, reject) => {
    client[method](request, (error, response) => (error ? reject(error) : resolve(response)));
  });
}

async function main() {
  const seen = [];
  const watch = client.watch({ kind: "CONFIG_MAP", namespace: "default" });
  const watched = new Promise((resolve, reject) => {
    watch.on("error", (error) => (error.code === grpc.status.CANCELLED ? resolve() : reject(error)));
    watch.on("data", (response) => {
      for (const event of response.events) {
        seen.push(`${event.type} ${event.object.configMap.metadata.name}`);
      }
      if (seen.length === 2) {
        watch.cancel();
      }
    });
  });
  const metadata = { name: "from-node", namespace: "default" };
  const created = await call("create", { object: { configMap: { metadata, data } } });
  await call("delete", { kind: "CONFIG_MAP", ...metadata });
  await watched;
  const missing = await call("get", { kind: "CONFIG_MAP", ...metadata }).catch((error) => error);
  console.log(
    JSON.stringify({
      same: created.configMap.data.large === data.large && created.configMap.data.text === data.text,
      seen,
      missing: { code: grpc.status[missing.code], details: missing.details },
    }),
  );
  client.close();
}

main();
