import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerCall;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** The grpc-java peer of the endings test; ../peer_test.go describes its commands. */
public class Peer {
  static final Metadata.Key<String> PLAN = Metadata.Key.of("plan", Metadata.ASCII_STRING_MARSHALLER);

  static final MethodDescriptor.Marshaller<byte[]> BYTES = new MethodDescriptor.Marshaller<>() {
    @Override
    public InputStream stream(byte[] message) {
      return new ByteArrayInputStream(message);
    }

    @Override
    public byte[] parse(InputStream stream) {
      try {
        return stream.readAllBytes();
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }
  };

  static final MethodDescriptor<byte[], byte[]> METHOD = MethodDescriptor.newBuilder(BYTES, BYTES)
      .setType(MethodDescriptor.MethodType.BIDI_STREAMING)
      .setFullMethodName("endings.Test/Call")
      .build();

  static byte[] message(int index, int size) {
    byte[] message = new byte[size];
    Arrays.fill(message, (byte) (index % 251));
    return message;
  }

  static int nextCount(int count, byte[] got, int size) {
    return count >= 0 && Arrays.equals(got, message(count, size)) ? count + 1 : -1;
  }

  static ServerCall.Listener<byte[]> serveCall(ServerCall<byte[], byte[]> call, Metadata headers) {
    String[] plan = headers.get(PLAN).split(" ");
    int size = Integer.parseInt(plan[2]);
    int awaited = Integer.parseInt(plan[3]);
    IO.println(plan[0] + " started");
    Runnable respond = () -> {
      for (int i = 0; i < Integer.parseInt(plan[1]); i++) {
        if (i == 0) {
          call.sendHeaders(new Metadata());
        }
        call.sendMessage(message(i, size));
      }
      if (!plan[4].equals("hold")) {
        call.close(plan[4].equals("fail") ? Status.ABORTED : Status.OK, new Metadata());
      }
    };
    if (awaited < 0) {
      respond.run();
    } else {
      CompletableFuture.delayedExecutor(100, TimeUnit.MILLISECONDS).execute(() -> call.request(Integer.MAX_VALUE));
    }
    return new ServerCall.Listener<>() {
      int count;

      @Override
      public void onMessage(byte[] got) {
        count = nextCount(count, got, size);
      }

      @Override
      public void onHalfClose() {
        if (count == awaited) {
          respond.run();
        } else if (awaited >= 0) {
          call.close(Status.DATA_LOSS, new Metadata());
        }
      }

      @Override
      public void onCancel() {
        IO.println(plan[0] + " canceled");
      }
    };
  }

  static void runServer(int port, int ageMs) throws IOException {
    var builder = NettyServerBuilder.forPort(port)
        .addService(ServerServiceDefinition.builder("endings.Test").addMethod(METHOD, Peer::serveCall).build());
    if (ageMs > 0) {
      builder.maxConnectionAge(ageMs, TimeUnit.MILLISECONDS);
    }
    Server server = builder.build().start();
    IO.println("server ready");
    for (String line = IO.readln(); line != null; line = IO.readln()) {
      if (line.equals("stop")) {
        server.shutdown();
      } else {
        server.shutdownNow();
      }
    }
  }

  static ClientCall<byte[], byte[]> startCall(String[] words) {
    String id = words[0];
    int responses = Integer.parseInt(words[6]);
    int size = Integer.parseInt(words[7]);
    ManagedChannel channel = Grpc.newChannelBuilder(words[2], InsecureChannelCredentials.create()).build();
    var call = channel.newCall(METHOD, CallOptions.DEFAULT.withDeadlineAfter(Long.parseLong(words[3]), TimeUnit.MILLISECONDS));
    Metadata headers = new Metadata();
    headers.put(PLAN, id + " " + String.join(" ", Arrays.copyOfRange(words, 6, words.length)));
    call.start(new ClientCall.Listener<>() {
      int count;

      @Override
      public void onMessage(byte[] got) {
        count = nextCount(count, got, size);
        if (count == responses) {
          IO.println(id + " all");
        }
      }

      @Override
      public void onClose(Status status, Metadata trailers) {
        IO.println(id + " end " + status.getCode().value() + " " + count);
        channel.shutdownNow();
      }
    }, headers);
    for (int i = 0; i < Integer.parseInt(words[4]); i++) {
      call.sendMessage(message(i, size));
    }
    if (words[5].equals("true")) {
      call.halfClose();
    }
    return call;
  }

  static void runClient() {
    // grpc-java stops its event loop a second after the last channel, which can race with the next. This one never connects.
    ManagedChannel keeper = Grpc.newChannelBuilder("127.0.0.1:1", InsecureChannelCredentials.create()).build();
    var calls = new HashMap<String, ClientCall<byte[], byte[]>>();
    for (String line = IO.readln(); line != null; line = IO.readln()) {
      String[] words = line.split(" ");
      switch (words[1]) {
        case "call" -> calls.put(words[0], startCall(words));
        case "read" -> calls.get(words[0]).request(Integer.MAX_VALUE);
        default -> calls.get(words[0]).cancel("as planned", null);
      }
    }
    keeper.shutdown();
  }

  static void main(String[] args) throws IOException {
    if (args[0].equals("server")) {
      runServer(Integer.parseInt(args[1]), Integer.parseInt(args[2]));
    } else {
      runClient();
    }
    System.exit(0);
  }
}
