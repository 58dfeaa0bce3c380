import com.google.gson.Gson;
import com.google.protobuf.Empty;
import com.google.protobuf.StringValue;
import com.google.protobuf.Struct;
import com.google.protobuf.util.JsonFormat;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerMethodDefinition;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ServerCalls;
import java.io.StringReader;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.net.InetSocketAddress;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ThreadLocalRandom;
import javax.xml.parsers.DocumentBuilderFactory;
import org.w3c.dom.Element;
import org.w3c.dom.NodeList;
import org.xml.sax.InputSource;

/**
 * A CPU-bound server that is slow until its calls have made the JVM load and compile its libraries.
 *
 * <pre>java CartServer HOST PORT</pre>
 *
 * A response has the host, the call's CPU time in nanoseconds, and its result, separated by spaces.
 */
public final class CartServer {
  private static final String SERVICE = "shop.v1.Cart";
  private static final int ITEMS = 100;

  public static void main(String[] args) throws Exception {
    String host = args[0];
    ServerServiceDefinition service =
        ServerServiceDefinition.builder(SERVICE)
            .addMethod(method(host, "Ping", () -> 0))
            .addMethod(method(host, "Get", () -> invoice(order()).getSerializedSize()))
            .build();
    InetSocketAddress address = new InetSocketAddress(host, Integer.parseInt(args[1]));
    Server server = NettyServerBuilder.forAddress(address).addService(service).build().start();
    System.out.println("listening");
    server.awaitTermination();
  }

  private static ServerMethodDefinition<Empty, StringValue> method(String host, String name, Callable<Integer> work) {
    ThreadMXBean threads = ManagementFactory.getThreadMXBean();
    return ServerMethodDefinition.create(
        MethodDescriptor.newBuilder(
                ProtoUtils.marshaller(Empty.getDefaultInstance()), ProtoUtils.marshaller(StringValue.getDefaultInstance()))
            .setFullMethodName(SERVICE + "/" + name)
            .setType(MethodDescriptor.MethodType.UNARY)
            .build(),
        ServerCalls.asyncUnaryCall((request, response) -> {
          try {
            long before = threads.getCurrentThreadCpuTime();
            int result = work.call();
            response.onNext(StringValue.of(host + " " + (threads.getCurrentThreadCpuTime() - before) + " " + result));
            response.onCompleted();
          } catch (Exception e) {
            response.onError(Status.INTERNAL.withDescription(e.toString()).asException());
          }
        }));
  }

  /** Returns a random order in XML. */
  private static String order() {
    StringBuilder xml = new StringBuilder("<order>");
    ThreadLocalRandom random = ThreadLocalRandom.current();
    for (int i = 0; i < ITEMS; i++) {
      xml.append(String.format("<item price='%s' due='2030-01-%02dT10:00:00+01:00'>Part no. %x</item>",
          BigDecimal.valueOf(random.nextInt(100_000), 2), random.nextInt(1, 29), random.nextLong()));
    }
    return xml.append("</order>").toString();
  }

  /** Prices an order, and converts the result through JSON to a protobuf message. */
  private static Struct invoice(String order) throws Exception {
    NodeList items = DocumentBuilderFactory.newDefaultInstance().newDocumentBuilder()
        .parse(new InputSource(new StringReader(order))).getElementsByTagName("item");
    List<Map<String, Object>> lines = new ArrayList<>();
    for (int i = 0; i < items.getLength(); i++) {
      Element item = (Element) items.item(i);
      BigDecimal gross = new BigDecimal(item.getAttribute("price")).multiply(new BigDecimal("1.19"));
      lines.add(Map.of(
          "name", item.getTextContent().replaceAll("\\W+", "-"),
          "gross", gross.setScale(2, RoundingMode.HALF_EVEN),
          "due", ZonedDateTime.parse(item.getAttribute("due")).plusDays(30).format(DateTimeFormatter.RFC_1123_DATE_TIME)));
    }
    Struct.Builder invoice = Struct.newBuilder();
    JsonFormat.parser().merge(new Gson().toJson(Map.of("lines", lines)), invoice);
    return invoice.build();
  }
}
