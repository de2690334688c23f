//! The system's Kerberos library (MIT's `libgssapi_krb5`), as far as a server needs it. It is loaded when it is used, so that nobody else
//! has to have it. All of this may block: it reads files.
#![allow(unsafe_code, reason = "a library of C; each call has its proof beside it")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};

/// Declared in `gssapi.h`: all of them return a status, and put the reason behind it into the first argument.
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
/// Declared in `krb5.h`. The first two return zero for success.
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
const ACCEPTS: c_int = 2;
/// A status whose upper half is not zero is an error; below it may say that more has to come.
const ERROR: u32 = 0xffff_0000;
const GOES_ON: u32 = 1;
/// Of a status: what the mechanism itself says.
const OF_MECHANISM: c_int = 2;
/// 1.2.840.113554.1.2.2.1: a name as Kerberos writes it.
const KERBEROS_NAME: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02, 0x01];

/// The library takes the path of its configuration only from the environment.
pub(super) fn select_configuration(path: &str) {
    // SAFETY: this runs first in `main`, so no other thread can read the environment.
    unsafe { std::env::set_var("KRB5_CONFIG", path) };
}

impl Library {
    #[allow(clippy::missing_transmute_annotations, reason = "the fields have the types, and they stand once")]
    fn load() -> Result<Self, String> {
        // SAFETY: a name that ends with zero. The library's own start is what any program that links it goes through.
        // It stays loaded: a second load only counts.
        let handle = unsafe { libc::dlopen(FILE.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
        if handle.is_null() {
            let package = "install it (Debian: libgssapi-krb5-2)";
            return Err(format!("there is no {} here: {package}", FILE.to_string_lossy()));
        }
        let find = |name: &CStr| {
            // SAFETY: the handle is open, and the name ends with zero.
            let found = unsafe { libc::dlsym(handle, name.as_ptr()) };
            if found.is_null() { Err(format!("{} is too old", FILE.to_string_lossy())) } else { Ok(found) }
        };
        /// A function by its name.
        macro_rules! function {
            ($name:expr) => {
                // SAFETY: the field has the type with which its header declares the function of that name.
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
            // From libkrb5, which it depends on.
            init_kerberos: function!(c"krb5_init_context"),
            get_realm: function!(c"krb5_get_default_realm"),
            free_realm: function!(c"krb5_free_default_realm"),
            free_kerberos: function!(c"krb5_free_context"),
        })
    }

    /// The bytes of a buffer that the library has filled, which is given back.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        let bytes = if buffer.value.is_null() {
            Vec::new()
        } else {
            // SAFETY: the library has put so many bytes there, and they are its own until they are released below.
            unsafe { std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec()
        };
        // SAFETY: filled by the library, or empty; not used after this.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        bytes
    }

    fn check(&self, status: u32, reason: u32) -> Result<(), String> {
        if status & ERROR == 0 {
            return Ok(());
        }
        let mut text = Buffer::empty();
        // SAFETY: all pointers are to values that live through the call; no mechanism means the default one.
        unsafe { (self.explain)(&mut 0, reason, OF_MECHANISM, null(), &mut 0, &mut text) };
        Err(String::from_utf8_lossy(&self.take(text)).into_owned())
    }
}

impl Buffer {
    fn empty() -> Self {
        Self { length: 0, value: null_mut() }
    }

    /// For a call that only reads: the bytes have to outlive it.
    fn over(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

/// This server's own key.
struct Credential {
    library: Library,
    handle: *mut c_void,
}

impl Credential {
    /// `principal`: of the keys in the file, that of this name; any, if none is said.
    fn read(library: Library, keytab: &str, principal: Option<&str>) -> Result<Self, String> {
        let keytab = CString::new(keytab).map_err(|error| error.to_string())?;
        let mut name = null_mut();
        let mut reason = 0;
        if let Some(principal) = principal {
            let kind = Oid { length: KERBEROS_NAME.len() as u32, elements: KERBEROS_NAME.as_ptr().cast() };
            let text = Buffer::over(principal.as_bytes());
            // SAFETY: text and kind are only read, and live through the call.
            let status = unsafe { (library.import)(&mut reason, &text, &kind, &mut name) };
            library.check(status, reason)?;
        }
        let element = StoreElement { key: c"keytab".as_ptr(), value: keytab.as_ptr() };
        let store = Store { count: 1, elements: &element };
        let mut handle = null_mut();
        // SAFETY: name is one of the library's or none; the store and its texts, which end with zero, live through the call;
        // what is not wanted may be left out.
        let status = unsafe {
            let (any, nothing) = (null(), null_mut());
            (library.acquire_from)(
                &mut reason,
                name,
                u32::MAX,
                any,
                ACCEPTS,
                &store,
                &mut handle,
                nothing,
                null_mut(),
            )
        };
        let acquired = library.check(status, reason);
        if !name.is_null() {
            // SAFETY: imported above, and not used after this.
            unsafe { (library.release_name)(&mut 0, &mut name) };
        }
        acquired.map(|()| Self { library, handle })
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: acquired by `read`, and nobody else has it.
        unsafe { (self.library.release_credential)(&mut 0, &mut self.handle) };
    }
}

/// One client's login as the library keeps it.
pub(super) struct Context {
    library: Library,
    handle: *mut c_void,
    credential: Credential,
}

// SAFETY: the library has no state of a thread's own that a context needs (it says so of itself: contexts may go from thread to
// thread, and be used by one at a time). One at a time it is, for all methods take `&mut self`, and nothing is shared.
unsafe impl Send for Context {}

/// What comes of a client's token.
pub(super) struct Accepted {
    pub(super) answer: Vec<u8>,
    /// Once it is known: the client's name as Kerberos writes it.
    pub(super) client: Option<String>,
}

impl Context {
    pub(super) fn new(keytab: &str, principal: Option<&str>) -> Result<Self, String> {
        let library = Library::load()?;
        Ok(Self { library, handle: null_mut(), credential: Credential::read(library, keytab, principal)? })
    }

    pub(super) fn accept(&mut self, token: &[u8]) -> Result<Accepted, String> {
        let (mut reason, mut client, mut answer) = (0, null_mut(), Buffer::empty());
        let token = Buffer::over(token);
        // SAFETY: the handle is none at first, and then what the library has put there; the token is only read, and lives
        // through the call, as does all that is written to; what is not wanted may be left out.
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
                &mut answer,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };
        let answer = self.library.take(answer);
        let accepted = self.library.check(status, reason).and_then(|()| {
            let is_done = status & GOES_ON == 0;
            let client = if is_done { Some(self.name(client)?) } else { None };
            Ok(Accepted { answer, client })
        });
        if !client.is_null() {
            // SAFETY: the library gave it to us, and it is not used after this.
            unsafe { (self.library.release_name)(&mut 0, &mut client) };
        }
        accepted
    }

    /// `default_realm` of krb5.conf, if it has one.
    pub(super) fn default_realm(&self) -> Option<String> {
        let (mut kerberos, mut realm) = (null_mut(), null_mut());
        // SAFETY: each pointer is used only after the call that fills it has succeeded, and is freed once,
        // after its last use. The realm ends with zero.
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
        // SAFETY: the name is the library's own and not released yet; the text is written to, and lives through the call.
        let status = unsafe { (self.library.display)(&mut reason, name, &mut text, null_mut()) };
        let text = self.library.take(text);
        self.library.check(status, reason)?;
        String::from_utf8(text).map_err(|error| error.to_string())
    }

    /// Signs a message. Only once the client is known.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut reason, mut wrapped, message) = (0, Buffer::empty(), Buffer::over(message));
        // SAFETY: the context is established; the message is only read, and lives through the call.
        let status = unsafe {
            (self.library.wrap)(&mut reason, self.handle, 0, 0, &message, null_mut(), &mut wrapped)
        };
        let wrapped = self.library.take(wrapped);
        self.library.check(status, reason).map(|()| wrapped)
    }

    /// What the client has signed. Only once it is known.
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
            // SAFETY: made by `accept`, and nobody else has it.
            unsafe { (self.library.delete)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}
