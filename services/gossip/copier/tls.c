#include "tls.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

/* A key of AES-GCM is safe for about 2^24 records (RFC 8446, section 5.5). libssl does not change it by itself. */
enum { RECORDS_OF_A_KEY = 1 << 16, LONGEST_NAME = 64 };

struct tls {
	SSL *ssl;
	char peer[LONGEST_NAME];
	bool is_open;
	size_t records; /* sent with the current key */
	const char *failure;
	/* The buffers of the running call. All paths share them: a memory BIO would keep its largest size for each path. */
	const uint8_t *unread;
	size_t unread_length;
	struct bytes *written;
};

static int give(BIO *bio, char *bytes, size_t size, size_t *length)
{
	struct tls *tls = BIO_get_data(bio);
	BIO_clear_retry_flags(bio);
	*length = size < tls->unread_length ? size : tls->unread_length;
	if (!*length) {
		BIO_set_retry_read(bio);
		return 0;
	}
	memcpy(bytes, tls->unread, *length);
	tls->unread += *length;
	tls->unread_length -= *length;
	return 1;
}

static int take(BIO *bio, const char *bytes, size_t length, size_t *taken)
{
	struct bytes *to = ((struct tls *)BIO_get_data(bio))->written;
	BIO_clear_retry_flags(bio);
	if (length > to->size - to->length)
		return 0;
	memcpy(to->start + to->length, bytes, length);
	to->length += *taken = length;
	return 1;
}

static long control(BIO *bio, int command, long number, void *pointer)
{
	(void)bio, (void)number, (void)pointer;
	return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *buffers;

static void describe_buffers(void)
{
	buffers = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "buffers of the copier");
	if (!buffers || !BIO_meth_set_read_ex(buffers, give) || !BIO_meth_set_write_ex(buffers, take) || !BIO_meth_set_ctrl(buffers, control))
		abort();
}

/* libssl has checked the signature. The certificate names a peer, not a host. */
static int check_name(int is_valid, X509_STORE_CTX *store)
{
	if (!is_valid || X509_STORE_CTX_get_error_depth(store))
		return is_valid;
	struct tls *tls = SSL_get_app_data(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()));
	char name[LONGEST_NAME];
	X509_NAME *subject = X509_get_subject_name(X509_STORE_CTX_get_current_cert(store));
	if (X509_NAME_get_text_by_NID(subject, NID_commonName, name, sizeof name) == (int)strlen(tls->peer) && !strcmp(name, tls->peer))
		return 1;
	tls->failure = "the certificate names another peer";
	X509_STORE_CTX_set_error(store, X509_V_ERR_HOSTNAME_MISMATCH);
	return 0;
}

static bool load(SSL_CTX *context, BIO *authority, BIO *chain)
{
	X509 *trusted = PEM_read_bio_X509(authority, NULL, NULL, NULL);
	EVP_PKEY *key = PEM_read_bio_PrivateKey(chain, NULL, NULL, NULL);
	X509 *own = PEM_read_bio_X509(chain, NULL, NULL, NULL);
	bool is_good = trusted && key && own && X509_STORE_add_cert(SSL_CTX_get_cert_store(context), trusted) &&
		       SSL_CTX_use_cert_and_key(context, own, key, NULL, 1);
	X509_free(trusted);
	EVP_PKEY_free(key);
	X509_free(own);
	return is_good;
}

SSL_CTX *tls_context(const char *authority, const char *chain)
{
	SSL_CTX *context = SSL_CTX_new(TLS_method());
	BIO *trusted = BIO_new_mem_buf(authority, -1), *own = BIO_new_mem_buf(chain, -1);
	/* The fastest cipher of TLS is enough, because WireGuard has encrypted each datagram with a key of 256 bits. */
	bool is_good = context && trusted && own && load(context, trusted, own) && SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) &&
		       SSL_CTX_set_ciphersuites(context, "TLS_AES_128_GCM_SHA256") && SSL_CTX_set_num_tickets(context, 0);
	BIO_free(trusted);
	BIO_free(own);
	ERR_clear_error();
	if (!is_good) {
		SSL_CTX_free(context);
		return NULL;
	}
	SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, check_name);
	SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
	return context;
}

void tls_context_free(SSL_CTX *context)
{
	SSL_CTX_free(context);
}

struct tls *tls_new(SSL_CTX *context, const char *peer, bool is_dialler)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;
	pthread_once(&once, describe_buffers);
	struct tls *tls = calloc(1, sizeof *tls);
	BIO *bio = BIO_new(buffers);
	if (!tls || !bio || !(tls->ssl = SSL_new(context)) || !SSL_set_app_data(tls->ssl, tls))
		abort();
	strncpy(tls->peer, peer, sizeof tls->peer - 1);
	BIO_set_data(bio, tls);
	BIO_set_init(bio, 1);
	SSL_set_bio(tls->ssl, bio, bio);
	(is_dialler ? SSL_set_connect_state : SSL_set_accept_state)(tls->ssl);
	return tls;
}

void tls_free(struct tls *tls)
{
	if (tls)
		SSL_free(tls->ssl);
	free(tls);
}

bool tls_is_open(const struct tls *tls)
{
	return tls->is_open;
}

const char *tls_failure(const struct tls *tls)
{
	return tls->failure;
}

/* All paths share the queue of errors. An error that stayed there would end the next path, too. */
static bool fail(struct tls *tls)
{
	unsigned long cause = ERR_peek_last_error();
	/* The first error of the TLS layer: from OpenSSL 3.2 on, the last one only says "record layer failure". */
	for (unsigned long error; (error = ERR_get_error());)
		if (ERR_GET_LIB(error) == ERR_LIB_SSL) {
			cause = error;
			break;
		}
	if (!tls->failure)
		tls->failure = ERR_reason_error_string(cause);
	ERR_clear_error();
	return false;
}

bool tls_read(struct tls *tls, const uint8_t *records, size_t length, struct bytes *text, struct bytes *answer)
{
	size_t found;
	tls->unread = records;
	tls->unread_length = length;
	tls->written = answer;
	if (!tls->is_open && !(tls->is_open = SSL_do_handshake(tls->ssl) == 1))
		return SSL_get_error(tls->ssl, -1) == SSL_ERROR_WANT_READ || fail(tls);
	while (tls->unread_length) {
		if (text->size - text->length < TLS_RECORD)
			return false;
		if (!SSL_read_ex(tls->ssl, text->start + text->length, TLS_RECORD, &found))
			return (SSL_get_error(tls->ssl, 0) == SSL_ERROR_WANT_READ && !tls->unread_length) || fail(tls);
		text->length += found;
	}
	return true;
}

bool tls_write(struct tls *tls, const uint8_t *text, size_t length, struct bytes *records)
{
	size_t taken;
	tls->written = records;
	tls->records += 1 + length / TLS_RECORD;
	if (tls->records > RECORDS_OF_A_KEY) {
		tls->records = 0;
		if (!SSL_key_update(tls->ssl, SSL_KEY_UPDATE_NOT_REQUESTED))
			return fail(tls);
	}
	return SSL_write_ex(tls->ssl, text, length, &taken) || fail(tls);
}
