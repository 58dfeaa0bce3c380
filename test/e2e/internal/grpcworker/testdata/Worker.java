import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.EquivalentAddressGroup;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.Status;
import io.grpc.protobuf.ProtoUtils;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** The grpc-java worker of the differential tests; ../worker.go describes its commands. */
public class Worker {
  static final StringValue EMPTY = StringValue.getDefaultInstance();
  static final long DEADLINE = Long.parseLong(System.getenv().getOrDefault("DEADLINE_MS", "20000"));
  static final Map<String, ManagedChannel> channels = new HashMap<>();

  static {
    if (!System.getenv().getOrDefault("RESOLVE_FREELY", "").isEmpty()) {
      System.setProperty("networkaddress.cache.ttl", "0"); // gRPC's cache
      java.security.Security.setProperty("networkaddress.cache.ttl", "0");
      java.security.Security.setProperty("networkaddress.cache.negative.ttl", "0");
    }
  }

  /** Resolves ipv4:///ADDRESS:PORT,... */
  static class AddressList extends NameResolverProvider {
    @Override protected boolean isAvailable() { return true; }
    @Override protected int priority() { return 0; }
    @Override public String getDefaultScheme() { return "ipv4"; }

    @Override
    public NameResolver newNameResolver(URI target, NameResolver.Args args) {
      var pods = new ArrayList<EquivalentAddressGroup>();
      for (String address : target.getPath().substring(1).split(",")) {
        String[] parts = address.split(":");
        pods.add(new EquivalentAddressGroup(new InetSocketAddress(parts[0], Integer.parseInt(parts[1]))));
      }
      return new NameResolver() {
        @Override public String getServiceAuthority() { return "pods"; }
        @Override public void shutdown() {}

        @Override
        public void start(Listener2 listener) {
          listener.onResult(ResolutionResult.newBuilder().setAddresses(pods).build());
        }
      };
    }
  }

  static void respond(String id, Status.Code code, String text) {
    System.out.println(id + " " + code.value() + " " + String.valueOf(text).replaceAll("\\s+", " "));
  }

  static void run(String[] args) {
    String id = args[0];
    boolean isWatch = args[1].equals("watch");
    ManagedChannel channel = channels.computeIfAbsent(args[2], target ->
        Grpc.newChannelBuilder(target.split("#")[0], InsecureChannelCredentials.create())
            .defaultLoadBalancingPolicy(target.contains("#") ? target.split("#")[1] : "round_robin")
            .build());
    var marshaller = ProtoUtils.marshaller(EMPTY);
    var method = MethodDescriptor.newBuilder(marshaller, marshaller)
        .setType(isWatch ? MethodType.SERVER_STREAMING : MethodType.UNARY)
        .setFullMethodName(args[3].substring(1))
        .build();
    Metadata headers = new Metadata();
    for (int i = 4; i < args.length; i++) {
      String[] header = args[i].split("=");
      headers.put(Metadata.Key.of(header[0], Metadata.ASCII_STRING_MARSHALLER), header[1]);
    }
    var call = channel.newCall(
        method, isWatch ? CallOptions.DEFAULT : CallOptions.DEFAULT.withDeadlineAfter(DEADLINE, TimeUnit.MILLISECONDS));
    call.start(new ClientCall.Listener<>() {
      String pod;

      @Override
      public void onMessage(StringValue message) {
        pod = message.getValue();
        if (isWatch) {
          respond(id, Status.Code.OK, pod);
        }
      }

      @Override
      public void onClose(Status status, Metadata trailers) {
        respond(id, status.getCode(), status.isOk() ? pod : status.getDescription());
      }
    }, headers);
    call.sendMessage(EMPTY);
    call.halfClose();
    call.request(2);
  }

  public static void main(String[] args) throws Exception {
    NameResolverRegistry.getDefaultRegistry().register(new AddressList());
    new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> run(line.split(" ")));
    channels.values().forEach(ManagedChannel::shutdownNow);
  }
}
