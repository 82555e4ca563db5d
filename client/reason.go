package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/system/neterr"
)

// Reasons why a connection fails; compare with errors.Is. The call's request was not sent.
// Retries would fail until a setting is changed. So a call returns such an error as soon as
// every known node has failed this way. Only ErrNotANode and ErrBadGateway can also be temporary.
var (
	// ErrSpeaksTLS: the node speaks TLS, and Config.TLS is not set.
	ErrSpeaksTLS = errors.New("the node speaks TLS")
	// ErrSpeaksPlain: the node does not speak TLS, and Config.TLS is set.
	ErrSpeaksPlain = errors.New("the node does not speak TLS")
	// ErrUnknownAuthority: none of the authorities in Config.TLS signed the node's
	// certificate.
	ErrUnknownAuthority = errors.New("the node's certificate is from an unknown authority")
	// ErrUntrusted: the node's certificate is not valid now, or is for another host.
	ErrUntrusted = errors.New("the node's certificate is not trusted")
	// ErrRejected: the node does not accept the client certificate in Config.TLS.
	ErrRejected = errors.New("the node rejects this client's certificate")
	// ErrNotANode: the server at the address is not a Diarchy node's client port. A
	// node that is stopping can look the same, because it closes connections without an
	// answer. So after such a close, the call is retried.
	ErrNotANode = errors.New("not the client port of a node")
	// ErrBadGateway: a proxy at the address answers with a status of 500 or more, usually
	// because it reaches no node, or with 404 after it has worked. The call is retried.
	ErrBadGateway = errors.New("the proxy reaches no node")
)

// misconfigured returns an error that persists until a setting is changed.
func misconfigured(addr string, kind error, format string, args ...any) *Error {
	return &Error{Code: pb.CodeUnavailable, Message: addr + " " + fmt.Sprintf(format, args...), cause: kind, permanent: true}
}

// noAnswer: the connection was accepted, but no answer came before the context ended
// with err.
func noAnswer(addr string, err error) *Error {
	return &Error{Code: pb.CodeUnavailable, cause: contextCause(err),
		Message: fmt.Sprintf("%s does not answer (%v): its process or host hangs, or this is not the client port of a node", addr, err)}
}

// dialError explains a failed connection to addr. No request had been sent yet.
func dialError(addr string, err error) *Error {
	var (
		record tls.RecordHeaderError
		bad    *tls.CertificateVerificationError
		op     *net.OpError
	)
	switch {
	case errors.As(err, &record):
		return misconfigured(addr, ErrSpeaksPlain, "does not speak TLS, and this client is set to")
	case errors.As(err, &bad):
		return certificateError(addr, bad.Err)
	case errors.As(err, &op) && op.Op == "remote error":
		return misconfigured(addr, ErrRejected, "rejects this client's certificate, or requires one (%v)", op.Err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), neterr.Is(err, syscall.ECONNRESET, syscall.EPIPE):
		return &Error{Code: pb.CodeUnavailable, Message: addr + " closes the connection without an answer: it is not the client port of a node, or the node is stopping", cause: ErrNotANode}
	}
	why := err
	if op != nil {
		why = op.Err
	}
	unreachable := neterr.Is(err, syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.ETIMEDOUT)
	return &Error{Code: pb.CodeUnavailable, Message: fmt.Sprintf("no connection to %s: %v", addr, why), cause: contextCause(err), unreachable: unreachable}
}

// certificateError explains why a node's certificate was not accepted.
func certificateError(addr string, err error) *Error {
	var (
		invalid x509.CertificateInvalidError
		host    x509.HostnameError
		unknown x509.UnknownAuthorityError
	)
	switch {
	case errors.As(err, &unknown):
		return misconfigured(addr, ErrUnknownAuthority, "has a certificate from an authority that this client does not trust")
	case errors.As(err, &host):
		return misconfigured(addr, ErrUntrusted, "has a certificate for other addresses (%v)", host)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		from, to := invalid.Cert.NotBefore, invalid.Cert.NotAfter
		if now := time.Now(); now.Before(from) {
			return misconfigured(addr, ErrUntrusted, "has a certificate that is not valid before %s; the time here is %s", from.Format(time.RFC3339), now.Format(time.RFC3339))
		}
		return misconfigured(addr, ErrUntrusted, "has a certificate that expired on %s", to.Format(time.RFC3339))
	}
	return misconfigured(addr, ErrUntrusted, "has a certificate that is not trusted (%v)", err)
}
