// Command grpc-otel is a gRPC program without a sidecar that exports gRPC's own OpenTelemetry metrics, as docs/operations/monitoring.md
// describes. It makes ten calls a second until it is killed:
//
//	grpc-otel TARGET /SERVICE/METHOD ADDRESS-OF-METRICS
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/stats/opentelemetry"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/emptypb"
)

func main() {
	target, method, address := os.Args[1], os.Args[2], os.Args[3]
	exporter, err := prometheus.New()
	if err != nil {
		log.Fatal(err)
	}
	provider := metric.NewMeterProvider(metric.WithReader(exporter))
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()),
		opentelemetry.DialOption(opentelemetry.Options{MetricsOptions: opentelemetry.MetricsOptions{MeterProvider: provider}}))
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.ListenAndServe(address, promhttp.Handler())) }()
	for range time.Tick(100 * time.Millisecond) {
		if err := conn.Invoke(context.Background(), method, &emptypb.Empty{}, &emptypb.Empty{}, grpc.StaticMethod()); err != nil {
			log.Print(err)
		}
	}
}
