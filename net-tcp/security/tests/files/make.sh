#!/bin/sh
# This script generates the test files in this directory with the tools that Kafka's users have.
# The keys protect nothing, and the certificates are valid for 100 years.
set -eu
rm -f ./*.jks
issue() {
  name=$1
  shift
  faketime 2020-01-01 openssl req -x509 -nodes -days 36500 -keyout "$name.key" -out "$name.pem" -newkey rsa:2048 "$@"
}
issue root -subj /CN=root
issue middle -subj /CN=middle -CA root.pem -CAkey root.key
issue leaf -subj '/C=UK/O=Riders, Ltd/CN=ada/emailAddress=a@b.c' -CA middle.pem -CAkey middle.key \
  -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost
openssl pkcs12 -export -name leaf -inkey leaf.key -in leaf.pem -certfile middle.pem -passout pass:of-store -out keys.p12
openssl pkcs12 -export -legacy -inkey leaf.key -in leaf.pem -certfile middle.pem -passout pass:of-store -out legacy.p12
keytool -importkeystore -srckeystore keys.p12 -srcstorepass of-store -srcalias leaf \
  -destkeystore keys.jks -deststoretype JKS -deststorepass of-store -destkeypass of-key
keytool -importcert -noprompt -file root.pem -keystore trust.jks -storetype JKS -storepass of-store
openssl pkcs8 -topk8 -in leaf.key -passout pass:of-key | cat middle.pem leaf.pem - >aes.pem
openssl pkcs8 -topk8 -in leaf.key -passout pass:of-key -v1 PBE-SHA1-3DES | cat - leaf.pem middle.pem >des.pem
openssl rsa -traditional -in leaf.key | cat - leaf.pem >without-middle.pem

base64url() { openssl base64 -A | tr '+/' '-_' | tr -d =; }
modulus=$(openssl rsa -in leaf.key -noout -modulus | cut -d= -f2 | basenc --base16 -d | base64url)
echo "{\"keys\": [{\"kty\": \"RSA\", \"kid\": \"1\", \"e\": \"AQAB\", \"n\": \"$modulus\"}]}" >jwks.json
signed=$(printf '{"alg":"RS256","kid":"1"}' | base64url).$(printf '{"sub":"ada","iss":"us","aud":"kafka","nbf":1000,"exp":5000000000}' | base64url)
echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign leaf.key | base64url)" >token.jwt
# Signs one token with each RSA algorithm. The salt of a PSS signature is as long as its digest (RFC 7518, 3.5).
for algorithm in RS256 RS384 RS512 PS256 PS384 PS512; do
  case $algorithm in
    RS*) padding='-sigopt rsa_padding_mode:pkcs1' ;;
    PS*) padding='-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest' ;;
  esac
  signed=$(printf '{"alg":"%s"}' $algorithm | base64url).$(printf '{"sub":"%s","aud":"kafka","exp":5000}' $algorithm | base64url)
  echo "$signed.$(printf %s "$signed" | openssl dgst "-sha${algorithm#??}" $padding -sign leaf.key | base64url)"
done >rsa-tokens.txt
rm ./*.key middle.pem leaf.pem
