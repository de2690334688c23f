//! Bindings to the server-side parts of MIT Kerberos (`libgssapi_krb5`). The library is loaded on first use,
//! so that only GSSAPI users need to install it. Any call may block on file I/O.
#![allow(unsafe_code, reason = "calls a C library; each call has a SAFETY comment")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};

/// Function types from `gssapi.h`. Each returns a major status and stores the minor status in its first
/// argument.
type AcquireFrom = unsafe extern "C" fn(
    *mut u32,
    *mut c_void,
    u32,
    *const c_void,
    c_int,
    *const Store,
    *mut *mut c_void,
    *mut *mut c_void,
    *mut u32,
) -> u32;
type Accept = unsafe extern "C" fn(
    *mut u32,
    *mut *mut c_void,
    *mut c_void,
    *const Buffer,
    *const c_void,
    *mut *mut c_void,
    *mut *mut c_void,
    *mut Buffer,
    *mut u32,
    *mut u32,
    *mut *mut c_void,
) -> u32;
type Import = unsafe extern "C" fn(*mut u32, *const Buffer, *const Oid, *mut *mut c_void) -> u32;
type Display = unsafe extern "C" fn(*mut u32, *mut c_void, *mut Buffer, *mut *mut c_void) -> u32;
type Wrap =
    unsafe extern "C" fn(*mut u32, *mut c_void, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
type Unwrap =
    unsafe extern "C" fn(*mut u32, *mut c_void, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
type Explain = unsafe extern "C" fn(*mut u32, u32, c_int, *const c_void, *mut u32, *mut Buffer) -> u32;
type ReleaseBuffer = unsafe extern "C" fn(*mut u32, *mut Buffer) -> u32;
type Release = unsafe extern "C" fn(*mut u32, *mut *mut c_void) -> u32;
type Delete = unsafe extern "C" fn(*mut u32, *mut *mut c_void, *mut Buffer) -> u32;
/// Function types from `krb5.h`. The first two return zero on success.
type InitKerberos = unsafe extern "C" fn(*mut *mut c_void) -> i32;
type GetRealm = unsafe extern "C" fn(*mut c_void, *mut *mut c_char) -> i32;
type FreeRealm = unsafe extern "C" fn(*mut c_void, *mut c_char);
type FreeKerberos = unsafe extern "C" fn(*mut c_void);

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const c_void,
}

#[repr(C)]
struct StoreElement {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const StoreElement,
}

#[derive(Clone, Copy)]
struct Library {
    acquire_from: AcquireFrom,
    accept: Accept,
    import: Import,
    display: Display,
    wrap: Wrap,
    unwrap: Unwrap,
    explain: Explain,
    release_buffer: ReleaseBuffer,
    release_name: Release,
    release_credential: Release,
    delete: Delete,
    init_kerberos: InitKerberos,
    get_realm: GetRealm,
    free_realm: FreeRealm,
    free_kerberos: FreeKerberos,
}

const FILE: &CStr = c"libgssapi_krb5.so.2";
const USAGE_ACCEPT: c_int = 2;
/// A major status with any of the upper 16 bits set is an error. The lower bits include
/// `GSS_S_CONTINUE_NEEDED`.
const ERROR: u32 = 0xffff_0000;
const CONTINUE_NEEDED: u32 = 1;
/// `GSS_C_MECH_CODE`: the status to display is mechanism-specific.
const MECHANISM_CODE: c_int = 2;
/// OID 1.2.840.113554.1.2.2.1, the Kerberos principal name type.
const KERBEROS_NAME: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02, 0x01];

/// Sets the path of krb5.conf, which the library reads only from the environment.
pub(super) fn select_configuration(path: &str) {
    // SAFETY: this runs first in `main`, so no other thread can read the environment.
    unsafe { std::env::set_var("KRB5_CONFIG", path) };
}

impl Library {
    #[allow(clippy::missing_transmute_annotations, reason = "the struct's fields already declare the types")]
    fn load() -> Result<Self, String> {
        // SAFETY: the name is NUL-terminated. The library's initializers are the same that run in any program
        // linked against it. It is never unloaded; loading it again only increments a reference count.
        let handle = unsafe { libc::dlopen(FILE.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
        if handle.is_null() {
            let package = "install it (Debian: libgssapi-krb5-2)";
            return Err(format!("failed to load {}: {package}", FILE.to_string_lossy()));
        }
        let find = |name: &CStr| {
            // SAFETY: the handle is open, and the name is NUL-terminated.
            let found = unsafe { libc::dlsym(handle, name.as_ptr()) };
            if found.is_null() { Err(format!("{} is too old", FILE.to_string_lossy())) } else { Ok(found) }
        };
        /// Looks up a function by name.
        macro_rules! function {
            ($name:expr) => {
                // SAFETY: the field's type matches the header's declaration of the function with this name.
                unsafe { std::mem::transmute::<*mut c_void, _>(find($name)?) }
            };
        }
        Ok(Self {
            acquire_from: function!(c"gss_acquire_cred_from"),
            accept: function!(c"gss_accept_sec_context"),
            import: function!(c"gss_import_name"),
            display: function!(c"gss_display_name"),
            wrap: function!(c"gss_wrap"),
            unwrap: function!(c"gss_unwrap"),
            explain: function!(c"gss_display_status"),
            release_buffer: function!(c"gss_release_buffer"),
            release_name: function!(c"gss_release_name"),
            release_credential: function!(c"gss_release_cred"),
            delete: function!(c"gss_delete_sec_context"),
            // These come from libkrb5, a dependency of the library.
            init_kerberos: function!(c"krb5_init_context"),
            get_realm: function!(c"krb5_get_default_realm"),
            free_realm: function!(c"krb5_free_default_realm"),
            free_kerberos: function!(c"krb5_free_context"),
        })
    }

    /// Copies the bytes of a buffer that the library has filled, and releases the buffer.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        let bytes = if buffer.value.is_null() {
            Vec::new()
        } else {
            // SAFETY: the library stored `length` bytes there, which stay valid until they are released
            // below.
            unsafe { std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec()
        };
        // SAFETY: the buffer was filled by the library or is empty, and is not used afterwards.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        bytes
    }

    fn check(&self, status: u32, reason: u32) -> Result<(), String> {
        if status & ERROR == 0 {
            return Ok(());
        }
        let mut text = Buffer::empty();
        // SAFETY: all pointers are valid for the call; a null mechanism selects the default.
        unsafe { (self.explain)(&mut 0, reason, MECHANISM_CODE, null(), &mut 0, &mut text) };
        Err(String::from_utf8_lossy(&self.take(text)).into_owned())
    }
}

impl Buffer {
    fn empty() -> Self {
        Self { length: 0, value: null_mut() }
    }

    /// Borrows `bytes` as an input buffer. They must outlive the call that reads it.
    fn over(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

/// The server's Kerberos credential.
struct Credential {
    library: Library,
    handle: *mut c_void,
}

impl Credential {
    /// Acquires the key of `principal` from the keytab, or any key if `principal` is `None`.
    fn read(library: Library, keytab: &str, principal: Option<&str>) -> Result<Self, String> {
        let keytab = CString::new(keytab).map_err(|error| error.to_string())?;
        let mut name = null_mut();
        let mut reason = 0;
        if let Some(principal) = principal {
            let kind = Oid { length: KERBEROS_NAME.len() as u32, elements: KERBEROS_NAME.as_ptr().cast() };
            let text = Buffer::over(principal.as_bytes());
            // SAFETY: `text` and `kind` are only read, and outlive the call.
            let status = unsafe { (library.import)(&mut reason, &text, &kind, &mut name) };
            library.check(status, reason)?;
        }
        let element = StoreElement { key: c"keytab".as_ptr(), value: keytab.as_ptr() };
        let store = Store { count: 1, elements: &element };
        let mut handle = null_mut();
        // SAFETY: `name` was imported by the library or is null. The store and its NUL-terminated strings
        // outlive the call. Optional outputs may be null.
        let status = unsafe {
            let (any, nothing) = (null(), null_mut());
            (library.acquire_from)(
                &mut reason,
                name,
                u32::MAX,
                any,
                USAGE_ACCEPT,
                &store,
                &mut handle,
                nothing,
                null_mut(),
            )
        };
        let acquired = library.check(status, reason);
        if !name.is_null() {
            // SAFETY: the name was imported above, and is not used afterwards.
            unsafe { (library.release_name)(&mut 0, &mut name) };
        }
        acquired.map(|()| Self { library, handle })
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle was acquired by `read`, and is owned only by this value.
        unsafe { (self.library.release_credential)(&mut 0, &mut self.handle) };
    }
}

/// The GSSAPI security context of one client.
pub(super) struct Context {
    library: Library,
    handle: *mut c_void,
    credential: Credential,
}

// SAFETY: the library documents that a context needs no thread-local state and may move between threads if
// only one uses it at a time. That holds, because all methods take `&mut self` and nothing is shared.
unsafe impl Send for Context {}

/// The result of accepting a client's token.
pub(super) struct Accepted {
    pub(super) response: Vec<u8>,
    /// The client's Kerberos principal name, once the context is established.
    pub(super) client: Option<String>,
}

impl Context {
    pub(super) fn new(keytab: &str, principal: Option<&str>) -> Result<Self, String> {
        let library = Library::load()?;
        Ok(Self { library, handle: null_mut(), credential: Credential::read(library, keytab, principal)? })
    }

    pub(super) fn accept(&mut self, token: &[u8]) -> Result<Accepted, String> {
        let (mut reason, mut client, mut response) = (0, null_mut(), Buffer::empty());
        let token = Buffer::over(token);
        // SAFETY: the handle is null at first, and afterwards what the library stored there. The token is
        // only read. It and all outputs outlive the call, and optional outputs may be null.
        let status = unsafe {
            let (unbound, unwanted) = (null(), null_mut());
            (self.library.accept)(
                &mut reason,
                &mut self.handle,
                self.credential.handle,
                &token,
                unbound,
                &mut client,
                unwanted,
                &mut response,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };
        let response = self.library.take(response);
        let accepted = self.library.check(status, reason).and_then(|()| {
            let is_done = status & CONTINUE_NEEDED == 0;
            let client = if is_done { Some(self.name(client)?) } else { None };
            Ok(Accepted { response, client })
        });
        if !client.is_null() {
            // SAFETY: the library allocated the name for us, and it is not used afterwards.
            unsafe { (self.library.release_name)(&mut 0, &mut client) };
        }
        accepted
    }

    /// The `default_realm` of krb5.conf, if set.
    pub(super) fn default_realm(&self) -> Option<String> {
        let (mut kerberos, mut realm) = (null_mut(), null_mut());
        // SAFETY: each pointer is used only after the call that fills it has succeeded, and is freed once,
        // after its last use. The realm is NUL-terminated.
        unsafe {
            if (self.library.init_kerberos)(&mut kerberos) != 0 {
                return None;
            }
            let found = ((self.library.get_realm)(kerberos, &mut realm) == 0).then(|| {
                let name = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.library.free_realm)(kerberos, realm);
                name
            });
            (self.library.free_kerberos)(kerberos);
            found
        }
    }

    fn name(&self, name: *mut c_void) -> Result<String, String> {
        let (mut reason, mut text) = (0, Buffer::empty());
        // SAFETY: the name came from the library and is not released yet; the output buffer outlives the
        // call.
        let status = unsafe { (self.library.display)(&mut reason, name, &mut text, null_mut()) };
        let text = self.library.take(text);
        self.library.check(status, reason)?;
        String::from_utf8(text).map_err(|error| error.to_string())
    }

    /// Signs a message. The context must be established.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut reason, mut wrapped, message) = (0, Buffer::empty(), Buffer::over(message));
        // SAFETY: the context is established; the message is only read, and outlives the call.
        let status = unsafe {
            (self.library.wrap)(&mut reason, self.handle, 0, 0, &message, null_mut(), &mut wrapped)
        };
        let wrapped = self.library.take(wrapped);
        self.library.check(status, reason).map(|()| wrapped)
    }

    /// Verifies and unwraps a message from the client. The context must be established.
    pub(super) fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut reason, mut plain, message) = (0, Buffer::empty(), Buffer::over(message));
        // SAFETY: as in `wrap`.
        let status = unsafe {
            (self.library.unwrap)(&mut reason, self.handle, &message, &mut plain, null_mut(), null_mut())
        };
        let plain = self.library.take(plain);
        self.library.check(status, reason).map(|()| plain)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the handle was created by `accept`, and is owned only by this value.
            unsafe { (self.library.delete)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}
