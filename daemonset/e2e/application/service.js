// The store's Node.js services: Payment and Shipping.
//
//   RISK_ADDR=risk:7070 node service.js Payment
//
// Its stubs are loaded from store.proto.
const grpc = require('@grpc/grpc-js');
const loader = require('@grpc/proto-loader');
const { HealthImplementation } = require('grpc-health-check');

const store = grpc.loadPackageDefinition(loader.loadSync('store/v1/store.proto')).store.v1;
const calls = { Payment: ['Risk'], Shipping: [] };

const name = process.argv[2];
const pod = `${name.toLowerCase()}/${process.env.HOSTNAME}`;
const dependencies = calls[name].map((dependency) => {
  const address = process.env[`${dependency.toUpperCase()}_ADDR`];
  return { address, client: new store[dependency](address, grpc.credentials.createInsecure()) };
});

function ask({ address, client }, call) {
  return new Promise((resolve, reject) => {
    client.Process(call.request, { parent: call }, (error, receipt) => {
      if (error) reject({ code: error.code, details: `${address}: ${error.details}` });
      else resolve(receipt.pods);
    });
  });
}

async function take(call) {
  const pods = [pod];
  for (const dependency of dependencies) pods.push(...(await ask(dependency, call)));
  return { pods };
}

let inFlight = 0;
const server = new grpc.Server();
server.addService(store[name].service, {
  Process: (call, done) => {
    inFlight++;
    // This event also ends a successful call, shortly before its trailers are written.
    call.once('cancelled', () => setTimeout(() => inFlight--, 10));
    take(call).then((receipt) => done(null, receipt), done);
  },
});
new HealthImplementation({ '': 'SERVING' }).addToServer(server);
server.bindAsync(`0.0.0.0:${process.env.PORT || 8080}`, grpc.ServerCredentials.createInsecure(), (error) => {
  if (error) throw error;
});

// On Node.js 18, tryShutdown closes a busy connection before it sends the trailers of the last call, which then fails
// with or without a proxy. The server therefore stops only while it is idle.
function stop() {
  if (inFlight > 0) setTimeout(stop, 10);
  else server.tryShutdown(() => dependencies.forEach(({ client }) => client.close()));
}
process.on('SIGTERM', stop);
