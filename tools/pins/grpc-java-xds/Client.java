import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientInterceptors;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.BlockingClientCall;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * A proxyless grpc-java client that reads commands from standard input; see
 * tools/pins/grpcio/client.py.
 */
public class Client {
  static final int SECONDS = 10;
  static final StringValue EMPTY = StringValue.getDefaultInstance();

  static final Map<String, ManagedChannel> channels = new HashMap<>();
  static BlockingClientCall<StringValue, StringValue> stream;

  static MethodDescriptor<StringValue, StringValue> method(MethodType type, String path) {
    var marshaller = ProtoUtils.marshaller(EMPTY);
    return MethodDescriptor.newBuilder(marshaller, marshaller)
        .setType(type)
        .setFullMethodName(path.substring(1))
        .build();
  }

  static String run(String[] args) throws Exception {
    if (args[0].equals("ready")) {
      return "";
    }
    if (args[0].equals("ask")) {
      stream.write(StringValue.of(args[1]));
      return stream.read().getValue();
    }
    Channel channel = channels.computeIfAbsent(
        args[1], target -> Grpc.newChannelBuilder(target, InsecureChannelCredentials.create()).build());
    CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(SECONDS, TimeUnit.SECONDS);
    switch (args[0]) {
      case "open":
        stream = ClientCalls.blockingBidiStreamingCall(
            channel, method(MethodType.BIDI_STREAMING, args[2]), CallOptions.DEFAULT);
        return "";
      case "watch":
        var call = ClientCalls.blockingV2ServerStreamingCall(
            channel, method(MethodType.SERVER_STREAMING, args[2]), options, EMPTY);
        String first = call.read().getValue();
        call.cancel("done", null);
        return first;
      default:
        Metadata headers = new Metadata();
        for (int i = 3; i < args.length; i++) {
          String[] header = args[i].split("=", 2);
          headers.put(Metadata.Key.of(header[0], Metadata.ASCII_STRING_MARSHALLER), header[1]);
        }
        return ClientCalls.blockingUnaryCall(
                ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers)),
                method(MethodType.UNARY, args[2]),
                args[0].equals("probe") ? options.withWaitForReady() : options,
                EMPTY)
            .getValue();
    }
  }

  public static void main(String[] args) throws Exception {
    var in = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = in.readLine()) != null; ) {
      try {
        System.out.println("ok " + run(line.split(" ")));
      } catch (StatusException | StatusRuntimeException e) {
        Status status = Status.fromThrowable(e);
        System.out.println(status.getCode() + " " + String.valueOf(status.getDescription()).replaceAll("\\s+", " "));
      }
    }
    channels.values().forEach(ManagedChannel::shutdownNow);
  }
}
