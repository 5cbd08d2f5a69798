//! The authority's side of a renewal whose key stays on its host.

use std::path::PathBuf;

use quorate_model::digest::digest_of;
use quorate_model::seal::Seal;
use quorate_wire::certificates::{KeyRequest, Purpose};
use quorate_wire::signing::Authorities;
use rcgen::CertificateSigningRequestParams;

use crate::authority::Issued;
use crate::pki::Pki;
use crate::{SetupError, planes};

impl Pki {
    pub(super) fn replaced_marker(&self, serial: &str) -> PathBuf {
        self.directory.join("issued").join(format!("{serial}.replaced"))
    }

    /// Notes that a host no longer uses this certificate, so that its key can ask for no other.
    pub fn mark_replaced(&self, serial: &str) -> Result<(), SetupError> {
        let marker = self.replaced_marker(serial);
        std::fs::write(&marker, "").map_err(|error| SetupError::file(&marker, error))
    }

    /// Certifies a new key of the service `name`. The names come from the certificate that has signed the
    /// request, whose serial number is returned too.
    pub fn answer(
        &self,
        (purpose, request): (Purpose, &Seal),
        permit: &Seal,
        name: &str,
        days: u32,
    ) -> Result<(String, Issued), SetupError> {
        let refused = |why: &str| SetupError::Invalid(format!("the request is refused: {why}"));
        let of_etcd = match purpose {
            Purpose::Etcd if name != "plane" => {
                return Err(refused("only planes have etcd members"));
            }
            Purpose::Etcd => Some(Self::open(&self.directory.join(planes::ETCD))?),
            Purpose::Service => None,
        };
        let pki = of_etcd.as_ref().unwrap_or(self);
        let trusted =
            Authorities::read(&pki.ca_file()).map_err(|error| refused(&error.to_string()))?;
        let (request, signer) = KeyRequest::open(request, &trusted).map_err(|why| refused(&why))?;
        let old = pki.entry_of(&signer).ok_or_else(|| refused("it is damaged"))?;
        if request.permit != digest_of(permit) {
            return Err(refused("it was made for an earlier renewal"));
        } else if purpose == Purpose::Service && old.name != name {
            return Err(refused(&format!("it is signed by {}", old.name)));
        } else if old.state != "valid" {
            return Err(refused(&format!("its certificate is {}", old.state)));
        } else if old.is_replaced {
            return Err(refused(
                "an earlier renewal has replaced its key. Hint: if the host has lost its state \
                 directory, see \"After expiry\" in docs/operate/certificates.md",
            ));
        }
        let key = CertificateSigningRequestParams::from_pem(&request.csr)?.public_key;
        let served = match purpose {
            Purpose::Service => &[name][..],
            Purpose::Etcd => &planes::member_names(&old.name),
        };
        let cluster = old.cluster.as_ref().map(|id| id.as_str());
        let issued = pki.authority.certify(&key, cluster, &old.name, served, Some(days))?;
        if purpose == Purpose::Service {
            self.record(&issued)?;
        }
        Ok((old.serial, issued))
    }
}
