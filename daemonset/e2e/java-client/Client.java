import com.google.gson.Gson;
import com.google.protobuf.StringValue;
import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import java.net.SocketAddress;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Makes unary calls to a sample server with pick_first, and exits at the first call that fails.
 * At the end, it prints the number of connection attempts and the calls per server, as JSON.
 *
 * <pre>Client TARGET SERVICE/METHOD CALLS</pre>
 */
public class Client {
  /** Counts connection attempts, because grpc-java asks for a local address before each one. */
  static class ConnectionCounter extends NettyChannelBuilder.LocalSocketPicker {
    final AtomicInteger count = new AtomicInteger();

    @Override
    public SocketAddress createSocketAddress(SocketAddress remote, Attributes attributes) {
      count.incrementAndGet();
      return null; // the kernel picks the address
    }
  }

  public static void main(String[] args) {
    var connections = new ConnectionCounter();
    ManagedChannel channel =
        NettyChannelBuilder.forTarget(args[0], InsecureChannelCredentials.create())
            .defaultLoadBalancingPolicy("pick_first")
            .localSocketPicker(connections)
            .build();
    StringValue request = StringValue.getDefaultInstance();
    var marshaller = ProtoUtils.marshaller(request);
    var method =
        MethodDescriptor.newBuilder(marshaller, marshaller)
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName(args[1])
            .build();

    int calls = Integer.parseInt(args[2]);
    Map<String, Integer> answers = new TreeMap<>();
    for (int i = 0; i < calls; i++) {
      CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(2, TimeUnit.MINUTES);
      String server = ClientCalls.blockingUnaryCall(channel, method, options, request).getValue();
      answers.merge(server, 1, Integer::sum);
    }
    System.out.println(
        new Gson().toJson(Map.of("connections", connections.count.get(), "answers", answers)));
    channel.shutdownNow();
  }
}
