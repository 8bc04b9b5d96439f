package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"net"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// listening is a Unix socket, with a function that registers the services on it.
type listening struct {
	socket   string
	register func(*grpc.Server)
}

// serve starts a server on each socket, in this order. It returns when the context ends or a server
// fails.
func serve(ctx context.Context, all ...listening) error {
	failed := make(chan error, len(all))
	for _, one := range all {
		// An earlier run of this program can have left its socket behind.
		if err := os.Remove(one.socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		listener, err := net.Listen("unix", one.socket)
		if err != nil {
			return fmt.Errorf("nobody can ask at %s: %w", one.socket, err)
		}
		server := grpc.NewServer()
		one.register(server)
		defer server.Stop()
		go func() { failed <- server.Serve(listener) }()
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

type identity struct {
	csi.UnimplementedIdentityServer
}

func (identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: driverName, VendorVersion: driverVersion}, nil
}

func (identity) GetPluginCapabilities(
	context.Context, *csi.GetPluginCapabilitiesRequest,
) (*csi.GetPluginCapabilitiesResponse, error) {
	attaches := &csi.PluginCapability_Service_{
		Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE},
	}
	capability := &csi.PluginCapability{Type: attaches}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{capability}}, nil
}

func (identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// registrar introduces the driver to the kubelet. The kubelet finds the socket in its plugin
// registry and asks for the driver's name (Kubernetes, pluginregistration/v1).
type registrar struct {
	registerapi.UnimplementedRegistrationServer
	name, endpoint string
}

func (r registrar) GetInfo(context.Context, *registerapi.InfoRequest) (*registerapi.PluginInfo, error) {
	return &registerapi.PluginInfo{
		Type:              registerapi.CSIPlugin,
		Name:              r.name,
		Endpoint:          r.endpoint,
		SupportedVersions: []string{driverVersion},
	}, nil
}

func (r registrar) NotifyRegistrationStatus(
	_ context.Context, status *registerapi.RegistrationStatus,
) (*registerapi.RegistrationStatusResponse, error) {
	if !status.PluginRegistered {
		// Exit, because the kubelet tries again when the driver has been restarted.
		log.Fatalf("the kubelet does not take this driver: %s", status.Error)
	}
	log.Print("the kubelet knows this driver")
	return &registerapi.RegistrationStatusResponse{}, nil
}
