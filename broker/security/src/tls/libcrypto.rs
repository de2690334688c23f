//! The parts of AWS-LC that its Rust binding omits: X.509 path validation and older key formats.
#![allow(unsafe_code, reason = "calls a C library; each call has a SAFETY comment")]

use std::ffi::{CStr, CString, c_char, c_int, c_long, c_uint, c_ulong};
use std::mem::MaybeUninit;
use std::ptr::{NonNull, null_mut};

use aws_lc_sys as lc;

/// A parsed certificate. It is never modified.
pub(super) struct X509(Owned<lc::X509>);

// SAFETY: AWS-LC counts references atomically and fills a certificate's caches under its lock. Only
// functions that `x509.h` documents as non-mutating are called on it.
unsafe impl Send for X509 {}
// SAFETY: as above.
unsafe impl Sync for X509 {}

/// Why a certification path is not valid.
pub(super) struct PathError {
    code: c_int,
    /// The position of the offending certificate; the leaf is at 0.
    pub(super) depth: usize,
}

pub(super) enum DecryptError {
    UnsupportedScheme,
    /// The password is wrong, or the key is corrupt.
    Failed,
}

/// One reference to an object of the library, with the function that releases it.
struct Owned<T>(NonNull<T>, unsafe extern "C" fn(*mut T));

const ALLOCATES: &str = "only a failed allocation makes this fail";
/// Twice the size of the largest supported private key in PKCS#8.
const KEY_BYTES_MAX: usize = 10 << 10;

impl X509 {
    /// `None` unless `der` is exactly one certificate.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let (mut cursor, length) = (der.as_ptr(), c_long::try_from(der.len()).ok()?);
        // SAFETY: at most `length` bytes are read at `cursor`, and copied. The result is ours to free.
        let parsed = unsafe { Owned::new(lc::d2i_X509(null_mut(), &mut cursor, length), lc::X509_free) }?;
        (cursor == der.as_ptr_range().end).then_some(Self(parsed))
    }

    /// Compares names only, as RFC 5280 does: regardless of string type, case and spacing.
    pub(super) fn names_as_issuer(&self, issuer: &Self) -> bool {
        // SAFETY: both certificates are alive, and own the names that are borrowed for this call.
        unsafe {
            lc::X509_NAME_cmp(
                lc::X509_get_issuer_name(self.0.get()),
                lc::X509_get_subject_name(issuer.0.get()),
            ) == 0
        }
    }

    pub(super) fn is_signed_by(&self, issuer: &Self) -> bool {
        // SAFETY: both certificates are alive. The key belongs to `issuer`, and is used only if there is one.
        unsafe {
            let key = lc::X509_get0_pubkey(issuer.0.get());
            !key.is_null() && lc::X509_verify(self.0.get(), key) == 1
        }
    }

    /// The size of its public key; 0 if the library cannot read that.
    pub(super) fn key_bits(&self) -> c_int {
        // SAFETY: the certificate is alive. The key belongs to it, and is used only if there is one.
        unsafe {
            let key = lc::X509_get0_pubkey(self.0.get());
            if key.is_null() { 0 } else { lc::EVP_PKEY_bits(key) }
        }
    }

    /// Validates the path from this certificate to `anchor` by RFC 5280: signatures, validity periods, basic
    /// and name constraints, policies, critical extensions. It accepts weak algorithms and any purpose.
    /// `common_name_is_host`: whether constraints on DNS names apply to it if there is no DNS name.
    pub(super) fn validate_path(
        &self,
        intermediates: &[&Self],
        anchor: &Self,
        now_s: i64,
        common_name_is_host: bool,
    ) -> Result<(), PathError> {
        const FLAGS: c_ulong = (lc::X509_V_FLAG_PARTIAL_CHAIN | lc::X509_V_FLAG_POLICY_CHECK) as c_ulong;
        // SAFETY: each object is new and paired with its own destructor. The store takes a reference to the
        // anchor. The stack only borrows the intermediates, and `OPENSSL_sk_free` leaves elements alone. The
        // context borrows store, stack and leaf; it is declared last, so it is dropped first. Once it is
        // initialized, it owns parameters of its own.
        unsafe {
            let store = Owned::new(lc::X509_STORE_new(), lc::X509_STORE_free).expect(ALLOCATES);
            let stack = Owned::new(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free).expect(ALLOCATES);
            let context = Owned::new(lc::X509_STORE_CTX_new(), lc::X509_STORE_CTX_free).expect(ALLOCATES);
            let is_ready = lc::X509_STORE_add_cert(store.get(), anchor.0.get()) == 1
                && intermediates.iter().all(|it| lc::OPENSSL_sk_push(stack.get(), it.0.get().cast()) != 0)
                && lc::X509_STORE_CTX_init(context.get(), store.get(), self.0.get(), stack.get().cast()) == 1;
            if !is_ready {
                return Err(PathError { code: lc::X509_V_ERR_UNSPECIFIED, depth: 0 });
            }
            lc::X509_STORE_CTX_set_flags(context.get(), FLAGS);
            if !common_name_is_host {
                let parameters = lc::X509_STORE_CTX_get0_param(context.get());
                lc::X509_VERIFY_PARAM_set_hostflags(
                    parameters,
                    lc::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT as c_uint,
                );
            }
            lc::X509_STORE_CTX_set_time_posix(context.get(), 0, now_s);
            lc::X509_STORE_CTX_set_verify_cb(context.get(), Some(ignore_anchor_errors));
            if lc::X509_verify_cert(context.get()) == 1 {
                return Ok(());
            }
            let depth = usize::try_from(lc::X509_STORE_CTX_get_error_depth(context.get())).unwrap_or(0);
            Err(PathError { code: lc::X509_STORE_CTX_get_error(context.get()), depth })
        }
    }
}

/// A verification callback that ignores a trust anchor's validity period and unknown extensions, as RFC 5280
/// and Java do.
unsafe extern "C" fn ignore_anchor_errors(is_ok: c_int, context: *mut lc::X509_STORE_CTX) -> c_int {
    const IGNORED: [c_int; 3] = [
        lc::X509_V_ERR_CERT_HAS_EXPIRED,
        lc::X509_V_ERR_CERT_NOT_YET_VALID,
        lc::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION,
    ];
    // SAFETY: `X509_verify_cert` passes the context that it is working on, which owns the chain.
    let (code, depth, length) = unsafe {
        let length = lc::OPENSSL_sk_num(lc::X509_STORE_CTX_get0_chain(context).cast());
        (lc::X509_STORE_CTX_get_error(context), lc::X509_STORE_CTX_get_error_depth(context), length)
    };
    // These errors arise only after the chain was found to end in the anchor.
    let is_anchor = depth > 0 && depth as usize + 1 == length;
    c_int::from(is_ok == 1 || (is_anchor && IGNORED.contains(&code)))
}

impl PathError {
    /// The leaf's subject equals its issuer, so the library did not look for an issuer.
    pub(super) fn is_leaf_self_issued(&self) -> bool {
        self.code == lc::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
    }

    /// Whether an extension is malformed, or an authorityKeyIdentifier does not match the issuer.
    pub(super) fn is_extension_error(&self) -> bool {
        matches!(
            self.code,
            lc::X509_V_ERR_INVALID_EXTENSION
                | lc::X509_V_ERR_INVALID_POLICY_EXTENSION
                | lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        )
    }

    pub(super) fn reason(&self) -> String {
        // SAFETY: the result is a static string, whatever the code.
        unsafe { text(lc::X509_verify_cert_error_string(self.code.into())) }.unwrap_or_default()
    }
}

/// OpenSSL's short name for an object identifier in dotted form, or that form if it has none.
pub(super) fn oid_name(dotted: &str) -> String {
    let name = CString::new(dotted).ok().and_then(|dotted| {
        // SAFETY: the argument ends with NUL; the result is a static string or null.
        unsafe {
            let nid = lc::OBJ_txt2nid(dotted.as_ptr());
            if nid == lc::NID_undef { None } else { text(lc::OBJ_nid2sn(nid)) }
        }
    });
    name.unwrap_or_else(|| dotted.to_owned())
}

/// Decrypts an EncryptedPrivateKeyInfo to PKCS#8.
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, DecryptError> {
    let mut input = lc::CBS { data: der.as_ptr(), len: der.len() };
    // SAFETY: input and password are passed with their lengths and outlive the call. The key is ours to free.
    // The error queue is this thread's, and its reasons are static strings or null.
    let (key, reason) = unsafe {
        lc::ERR_clear_error();
        let key = lc::PKCS8_parse_encrypted_private_key(&mut input, password.as_ptr().cast(), password.len());
        (Owned::new(key, lc::EVP_PKEY_free), text(lc::ERR_reason_error_string(lc::ERR_peek_error())))
    };
    let is_unsupported = reason.is_some_and(|it| it == "UNKNOWN_ALGORITHM" || it.starts_with("UNSUPPORTED_"));
    let error = if is_unsupported { DecryptError::UnsupportedScheme } else { DecryptError::Failed };
    key.as_ref().and_then(encode_key).ok_or(error)
}

/// The only key of a PKCS#12 file, in PKCS#8, and all its certificates.
pub(super) fn read_pkcs12(bytes: &[u8], password: &str) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let password = CString::new(password).ok()?;
    let mut input = lc::CBS { data: bytes.as_ptr(), len: bytes.len() };
    let mut key = null_mut();
    // SAFETY: input and password outlive the call. If it fails, it has freed what it allocated. Otherwise the
    // key, which may be null, and the certificates on the stack are ours to free, each once.
    let (key, certificates) = unsafe {
        let stack = Owned::new(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free).expect(ALLOCATES);
        if lc::PKCS12_get_key_and_certs(&mut key, stack.get().cast(), &mut input, password.as_ptr()) != 1 {
            return None;
        }
        let certificates: Vec<Owned<lc::X509>> = (0..lc::OPENSSL_sk_num(stack.get()))
            .filter_map(|at| Owned::new(lc::OPENSSL_sk_value(stack.get(), at).cast(), lc::X509_free))
            .collect();
        (Owned::new(key, lc::EVP_PKEY_free), certificates)
    };
    Some((encode_key(&key?)?, certificates.iter().map(encode_certificate).collect::<Option<_>>()?))
}

fn encode_key(key: &Owned<lc::EVP_PKEY>) -> Option<Vec<u8>> {
    let mut der = vec![0; KEY_BYTES_MAX];
    let mut output = MaybeUninit::<lc::CBB>::uninit();
    // SAFETY: `CBB_init_fixed` initializes `output`, which then writes within `der` only and owns nothing.
    let length = unsafe {
        let is_written = lc::CBB_init_fixed(output.as_mut_ptr(), der.as_mut_ptr(), der.len()) == 1
            && lc::EVP_marshal_private_key(output.as_mut_ptr(), key.get()) == 1
            && lc::CBB_flush(output.as_mut_ptr()) == 1;
        is_written.then(|| lc::CBB_len(output.as_ptr()))
    };
    der.truncate(length?);
    Some(der)
}

fn encode_certificate(certificate: &Owned<lc::X509>) -> Option<Vec<u8>> {
    let mut der = null_mut();
    // SAFETY: given a null buffer, `i2d_X509` allocates one of the length that it returns, ours to free.
    unsafe {
        let length = usize::try_from(lc::i2d_X509(certificate.get(), &mut der)).ok()?;
        let buffer = Owned::new(der.cast(), lc::OPENSSL_free)?;
        Some(std::slice::from_raw_parts(buffer.get().cast::<u8>(), length).to_vec())
    }
}

/// # Safety
/// `pointer` is null or points to a string that ends with NUL.
unsafe fn text(pointer: *const c_char) -> Option<String> {
    // SAFETY: promised by the caller.
    (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into_owned())
}

impl<T> Owned<T> {
    /// # Safety
    /// `pointer` is null, or a reference that the caller gives up and that `free` releases.
    unsafe fn new(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Option<Self> {
        NonNull::new(pointer).map(|pointer| Self(pointer, free))
    }

    fn get(&self) -> *mut T {
        self.0.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: promised by the caller of `new`; this runs once.
        unsafe { (self.1)(self.get()) }
    }
}
