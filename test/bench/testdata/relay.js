// Makes a grpc-js call for each line of standard input; see relayConn in balance_relay.go.
const readline = require('readline');
const grpc = require('@grpc/grpc-js');
require('@grpc/grpc-js-xds').register();

const client = new grpc.Client(process.argv[2], grpc.credentials.createInsecure());
/** @param {Buffer} bytes */
const unchanged = (bytes) => bytes;

readline.createInterface({ input: process.stdin }).on('line', (line) => {
  const [number, path, milliseconds, request] = line.split(' ');
  const options = { deadline: Date.now() + Number(milliseconds) };
  client.makeUnaryRequest(path, unchanged, unchanged, Buffer.from(request, 'hex'), options, (err) =>
    process.stdout.write(`${number} ${err?.code ?? 0}\n`),
  );
});
