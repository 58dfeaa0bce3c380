package harness

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// APIServer is a kube-apiserver with its etcd. There is no controller, scheduler or kubelet, so objects stay
// as they are written. All methods but Stop, Restart and Upgrade are safe for concurrent use.
type APIServer struct {
	// Config has administrator permissions. Copy it before modifying it.
	Config *rest.Config
	// Kubeconfig is the path of a kubeconfig file for the same account.
	Kubeconfig string
	// Client is a typed client for Config, without a rate limit.
	Client kubernetes.Interface

	dir      string
	bin      string
	args     []string
	etcdBin  string
	etcdArgs []string
	etcdURL  string
	token    string
	etcd     *rig.Process
	api      *rig.Process
	release  func() // of the slot in [running]
}

// StartAPIServer starts a dedicated server that is stopped when the test ends. Use it in tests that stop or restart the
// server, and [SharedAPIServer] otherwise.
func StartAPIServer(t testing.TB) *APIServer {
	t.Helper()
	return StartAPIServerWith(t)
}

// StartAPIServerWith is like [StartAPIServer], with additional kube-apiserver flags such as --emulated-version=1.35.
func StartAPIServerWith(t testing.TB, args ...string) *APIServer {
	t.Helper()
	return StartAPIServerFrom(t, "kube-apiserver", args...)
}

// StartAPIServerFrom is like [StartAPIServerWith], with the binary of a tool such as "kube-apiserver-1.34".
func StartAPIServerFrom(t testing.TB, tool string, args ...string) *APIServer {
	t.Helper()
	s, err := startAPIServer(Tool(t, "etcd"), Tool(t, tool), args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("tail of kube-apiserver's log:\n%s", s.api.Tail())
		}
		s.close()
	})
	return s
}

var shared struct {
	once sync.Once // start happens once per process
	s    *APIServer
	err  error
}

// SharedAPIServer returns the server shared by this test process, starting it on first use. Each test should use its
// own [APIServer.Namespace]. The package's TestMain must call [Main].
func SharedAPIServer(t testing.TB) *APIServer {
	t.Helper()
	etcd, api := Tool(t, "etcd"), Tool(t, "kube-apiserver")
	shared.once.Do(func() {
		if shared.s, shared.err = startAPIServer(etcd, api); shared.err == nil {
			rig.AfterTests(shared.s.close)
		}
	})
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return shared.s
}

// Main is a testing.M that stops the shared server after the tests. Use it with
// goleak.VerifyTestMain(harness.Main{M: m}) and os.Exit(harness.Main{M: m}.Run()).
type Main = rig.Main

// startAPIServer retries a few times if a server exits, because another process may take a free port before the servers
// listen on it.
func startAPIServer(etcd, api string, args ...string) (s *APIServer, err error) {
	for range 3 {
		s, err = tryAPIServer(etcd, api, args...)
		if !errors.Is(err, rig.ErrGiveUp) {
			break
		}
	}
	return s, err
}

func tryAPIServer(etcdBin, apiBin string, args ...string) (_ *APIServer, err error) {
	release, err := running.acquire()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "apiserver-")
	if err != nil {
		release()
		return nil, err
	}
	s := &APIServer{dir: dir, bin: apiBin, etcdBin: etcdBin, release: release}
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	var port [3]int
	for i := range port {
		if port[i], err = rig.ReservePort(); err != nil {
			return nil, err
		}
	}
	client := "http://127.0.0.1:" + strconv.Itoa(port[0])
	s.etcdURL = client
	peer := "http://127.0.0.1:" + strconv.Itoa(port[1])
	s.etcdArgs = []string{
		"--data-dir", s.etcdData(), "--unsafe-no-fsync", "--log-level=warn",
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default=" + peer,
	}
	if s.etcd, err = rig.Start(dir, "etcd", etcdBin, s.etcdArgs...); err != nil {
		return nil, err
	}
	if err := s.configure(client, port[2]); err != nil {
		return nil, err
	}
	s.args = append(s.args, args...)
	if err := s.startAPI(); err != nil {
		return nil, err
	}
	return s, nil
}

// configure writes the files of the API server and sets its arguments.
func (s *APIServer) configure(etcd string, port int) error {
	raw := make([]byte, 16)
	if _, err := rand.Read(raw); err != nil {
		return err
	}
	s.token = hex.EncodeToString(raw)
	tokens, key := filepath.Join(s.dir, "tokens.csv"), filepath.Join(s.dir, "service-account.key")
	if err := os.WriteFile(tokens, []byte(s.token+",admin,admin,system:masters\n"), 0o600); err != nil {
		return err
	}
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		return err
	}
	if err := os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600); err != nil {
		return err
	}
	certs := filepath.Join(s.dir, "certs") // where kube-apiserver writes its own certificate
	s.args = []string{
		"--etcd-servers=" + etcd, "--storage-media-type=application/vnd.kubernetes.protobuf",
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port=" + strconv.Itoa(port), "--cert-dir=" + certs,
		"--token-auth-file=" + tokens, "--authorization-mode=RBAC",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file=" + key, "--service-account-signing-key-file=" + key,
		"--service-cluster-ip-range=10.96.0.0/16,fd00:96::/112",
		// No controller creates service accounts for pods, and a loopback address is not valid in the
		// endpoints of the Service kubernetes.
		"--disable-admission-plugins=ServiceAccount", "--endpoint-reconciler-type=none",
		"--allow-privileged", "--profiling=false",
	}
	s.Config = &rest.Config{
		Host:            "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(port)),
		BearerToken:     s.token,
		TLSClientConfig: rest.TLSClientConfig{CAFile: filepath.Join(certs, "apiserver.crt")},
		QPS:             -1,
	}
	s.Kubeconfig = filepath.Join(s.dir, "kubeconfig")
	return nil
}

// startAPI starts kube-apiserver once few enough others are starting, and returns when it is ready.
func (s *APIServer) startAPI() error {
	release, err := starting.acquire()
	if err != nil {
		return err
	}
	defer release()
	var at rig.Location
	if testing.Testing() { // the benchmarks measure the server with its defaults
		at.Env = []string{"GOGC=300"} // trades memory for CPU time
	}
	if s.api, err = rig.StartAt(at, s.dir, "kube-apiserver", s.bin, s.args...); err != nil {
		return err
	}
	return rig.Poll(3*time.Minute, func() error {
		for _, p := range []*rig.Process{s.etcd, s.api} {
			if err := p.Exited(); err != nil {
				return errors.Join(rig.ErrGiveUp, err)
			}
		}
		if s.Client == nil {
			if err := s.connect(); err != nil {
				return err
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		body, err := s.Client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx)
		if err != nil {
			return fmt.Errorf("kube-apiserver is not ready: %w\n%s\n%s", err, body, s.api.Tail())
		}
		return nil
	})
}

// connect creates the client and the kubeconfig. It fails until kube-apiserver has written its certificate.
func (s *APIServer) connect() error {
	ca, err := os.ReadFile(s.Config.CAFile)
	if err != nil {
		return err
	}
	if len(ca) == 0 {
		return errors.New("kube-apiserver is writing its certificate")
	}
	config := clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{"test": {Server: s.Config.Host, CertificateAuthorityData: ca}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"admin": {Token: s.token}},
		Contexts:       map[string]*clientcmdapi.Context{"test": {Cluster: "test", AuthInfo: "admin"}},
		CurrentContext: "test",
	}
	if err := clientcmd.WriteToFile(config, s.Kubeconfig); err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(s.Config)
	if err != nil {
		return err
	}
	s.Client = client
	return nil
}

// Stop kills kube-apiserver to simulate a machine failure. Existing connections break and new ones are refused. etcd
// keeps its data.
func (s *APIServer) Stop() { s.api.Kill() }

// Restart starts kube-apiserver again with the same address and data, and returns when it is ready.
func (s *APIServer) Restart(t testing.TB) {
	t.Helper()
	if err := s.Again(); err != nil {
		t.Fatal(err)
	}
}

// close stops both processes and removes their files.
func (s *APIServer) close() {
	if s.api != nil {
		s.api.Kill()
	}
	if s.etcd != nil {
		s.etcd.Kill()
	}
	if s.Client != nil {
		CloseIdleConnections(s.Config)
	}
	_ = os.RemoveAll(s.dir)
	s.release()
}

// CloseIdleConnections closes the idle connections of the transport shared by all clients of c. Call it before checking
// for leaked goroutines.
func CloseIdleConnections(c *rest.Config) {
	if rt, err := rest.TransportFor(c); err == nil {
		for {
			switch v := rt.(type) {
			case interface{ CloseIdleConnections() }:
				v.CloseIdleConnections()
				return
			case interface{ WrappedRoundTripper() http.RoundTripper }:
				rt = v.WrappedRoundTripper()
			default:
				return
			}
		}
	}
}
