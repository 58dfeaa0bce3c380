// The grpc-js worker of the differential tests; ../worker.go describes its commands.
const readline = require('readline');
const grpc = require('@grpc/grpc-js');
require('@grpc/grpc-js-xds').register();

const deadline = Number(process.env.DEADLINE_MS ?? 20000);
const clients = new Map();
const streams = [];
const same = (bytes) => bytes;
const empty = Buffer.alloc(0);

const respond = (id, code, text) => console.log(id, code, String(text).replace(/\s+/g, ' '));

function runLimited(id, target, path, limit, ms, ...headers) {
  const policy = {
    config: { timeout: `${ms / 1000}s` },
    hedge: { hedgingPolicy: { maxAttempts: 2, hedgingDelay: '0.300s' } },
  }[limit];
  const config = JSON.stringify({ loadBalancingConfig: [], methodConfig: [{ name: [{}], ...policy }] });
  const key = target + config;
  if (!clients.has(key)) {
    clients.set(key, new grpc.Client(target, grpc.credentials.createInsecure(), { 'grpc.service_config': config }));
  }
  const metadata = new grpc.Metadata();
  headers.forEach((header) => metadata.set(...header.split('=')));
  const options = limit === 'deadline' ? { deadline: Date.now() + Number(ms) } : {};
  let messages = 0;
  let call;
  if (path.endsWith('/Watch')) {
    call = clients.get(key).makeServerStreamRequest(path, same, same, empty, metadata, options);
    call.on('data', () => messages++);
    call.on('error', () => {}); // the status follows
  } else {
    call = clients.get(key).makeUnaryRequest(path, same, same, empty, metadata, options, (error) => {
      if (!error) messages++;
    });
  }
  const timer = limit === 'cancel' || limit === 'hedge' ? setTimeout(() => call.cancel(), Number(ms)) : undefined;
  call.on('status', ({ code }) => {
    clearTimeout(timer);
    respond(id, code, messages);
  });
}

function run(line) {
  const [id, verb, target, path, ...headers] = line.split(' ');
  if (verb === 'limited') {
    runLimited(id, target, path, ...headers);
    return;
  }
  if (!clients.has(target)) {
    const [name, policy = 'round_robin'] = target.split('#');
    const options = { 'grpc.service_config': JSON.stringify({ loadBalancingConfig: [{ [policy]: {} }] }) };
    if (process.env.RESOLVE_FREELY) options['grpc.dns_min_time_between_resolutions_ms'] = 100;
    clients.set(target, new grpc.Client(name, grpc.credentials.createInsecure(), options));
  }
  const client = clients.get(target);
  if (verb === 'watch') {
    const stream = client.makeServerStreamRequest(path, same, same, empty);
    stream.on('data', (message) => respond(id, 0, message.subarray(2)));
    stream.on('error', (error) => respond(id, error.code, error.details));
    streams.push(stream);
    return;
  }
  const metadata = new grpc.Metadata();
  headers.forEach((header) => metadata.set(...header.split('=')));
  client.makeUnaryRequest(path, same, same, empty, metadata, { deadline: Date.now() + deadline }, (error, message) =>
    error ? respond(id, error.code, error.details) : respond(id, 0, message.subarray(2)),
  );
}

readline
  .createInterface({ input: process.stdin })
  .on('line', run)
  .on('close', () => {
    streams.forEach((stream) => stream.cancel());
    clients.forEach((client) => client.close());
  });
