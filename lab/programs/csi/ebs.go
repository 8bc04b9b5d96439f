package main

// Stand-ins for two sidecars of AWS's EBS driver. The driver itself is the real one.

import (
	"context"
	"net/http"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const ebsName = "ebs.csi.aws.com"

// ebsNode lets the real driver describe the Node, but mounts nothing, because a local machine has
// no block devices. The container runtime then gives the pod an empty directory.
type ebsNode struct {
	csi.UnimplementedNodeServer
	driver csi.NodeClient
}

func (n ebsNode) NodeGetInfo(ctx context.Context, request *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return n.driver.NodeGetInfo(ctx, request, grpc.WaitForReady(true))
}

func (ebsNode) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}

func (ebsNode) NodePublishVolume(context.Context, *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	return &csi.NodePublishVolumeResponse{}, nil
}

func (ebsNode) NodeUnpublishVolume(context.Context, *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

// serveBesideEbs answers probes with the driver's health, and may also register the driver.
func serveBesideEbs(ctx context.Context, registers bool) error {
	driver, err := grpc.NewClient("unix:/csi/csi.sock", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	port, sockets := ":9808", []listening{}
	if registers {
		port, sockets = ":9809", []listening{
			{"/csi/local.sock", func(server *grpc.Server) {
				csi.RegisterNodeServer(server, ebsNode{driver: csi.NewNodeClient(driver)})
			}},
			{"/registration/ebs.sock", func(server *grpc.Server) {
				seen := "/var/lib/kubelet/plugins/" + ebsName + "/local.sock"
				registerapi.RegisterRegistrationServer(server, registrar{name: ebsName, endpoint: seen})
			}},
		}
	}
	http.HandleFunc("/healthz", func(answer http.ResponseWriter, request *http.Request) {
		if _, err := csi.NewIdentityClient(driver).Probe(request.Context(), &csi.ProbeRequest{}); err != nil {
			http.Error(answer, err.Error(), http.StatusInternalServerError)
		}
	})
	ended := make(chan error, 2)
	go func() { ended <- http.ListenAndServe(port, nil) }()
	go func() { ended <- serve(ctx, sockets...) }()
	return <-ended
}
