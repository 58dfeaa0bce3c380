import com.google.protobuf.Empty;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.protobuf.ProtoUtils;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import java.util.concurrent.TimeUnit;

/** Makes a grpc-java call for each line of standard input; see relayConn in balance_relay.go. */
public class Relay {
  public static void main(String[] args) throws Exception {
    var channel = Grpc.newChannelBuilder(args[0], InsecureChannelCredentials.create()).directExecutor().build();
    var marshaller = ProtoUtils.marshaller(Empty.getDefaultInstance());
    var method = MethodDescriptor.newBuilder(marshaller, marshaller).setType(MethodDescriptor.MethodType.UNARY);
    var in = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = in.readLine()) != null; ) {
      String[] fields = line.split(" ", -1);
      var call = channel.newCall(
          method.setFullMethodName(fields[1].substring(1)).build(),
          CallOptions.DEFAULT.withDeadlineAfter(Long.parseLong(fields[2]), TimeUnit.MILLISECONDS));
      call.start(new ClientCall.Listener<>() {
        @Override
        public void onClose(Status status, Metadata trailers) {
          System.out.println(fields[0] + " " + status.getCode().value());
        }
      }, new Metadata());
      call.request(1);
      call.sendMessage(Empty.parseFrom(HexFormat.of().parseHex(fields[3]))); // keeps unknown fields
      call.halfClose();
    }
  }
}
