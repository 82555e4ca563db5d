package certs

import (
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"os"
)

// refuseBinary returns an error that says how to convert a file in DER or PKCS #12, or nil for any other file.
func refuseBinary(path string) error {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() > fileBytesMax { // a pipe cannot be read again
		return nil
	}
	der, _ := os.ReadFile(path) // the caller has that error too
	var value asn1.RawValue
	if rest, err := asn1.Unmarshal(der, &value); err != nil || len(rest) > 0 || value.Tag != asn1.TagSequence {
		return nil
	}
	const convert = "%s is a %s in DER: convert it to PEM with 'openssl %s -inform DER -in %[1]s -out NEW.pem'"
	if _, err := x509.ParseCertificate(der); err == nil {
		return fmt.Errorf(convert, path, "certificate", "x509")
	}
	if isPrivateKey(der) {
		return fmt.Errorf(convert, path, "private key", "pkey")
	}
	return fmt.Errorf("%s is in a binary format, such as PKCS #12: convert it to PEM, with the key and the certificates in separate files", path)
}

func isPrivateKey(der []byte) bool {
	_, pkcs8 := x509.ParsePKCS8PrivateKey(der)
	_, ec := x509.ParseECPrivateKey(der)
	_, pkcs1 := x509.ParsePKCS1PrivateKey(der)
	return pkcs8 == nil || ec == nil || pkcs1 == nil
}
