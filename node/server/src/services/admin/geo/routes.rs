//! Sets and reads the route table, expanding shapes such as mesh and star into legs.

use meridian_control::{ControlChange, Leg, RouteEpoch, Routes};
use meridian_proto::admin as pb;
use meridian_proto::admin::set_routes_request::Shape;
use meridian_proto::v1::Failure;

use super::{GeoAdmin, region, regions};

impl GeoAdmin {
    pub(super) async fn route(
        &self,
        request: pb::SetRoutesRequest,
    ) -> Result<pb::SetRoutesResponse, Failure> {
        let (epoch, legs) = (RouteEpoch(request.epoch), table(request.shape)?);
        let wire_legs = legs.iter().map(to_wire).collect();
        let change = ControlChange::SetRoutes { epoch, legs, request_id: request.request_id };
        let control_index = self.admin.change(change).await?.index;
        Ok(pb::SetRoutesResponse { epoch: epoch.0, legs: wire_legs, control_index })
    }

    pub(super) async fn routes(&self) -> Result<pb::GetRoutesResponse, Failure> {
        let looking = self.admin.look_now(|machine| {
            let (epoch, routes) = machine.routes();
            (epoch.0, routes.map(|routes| routes.legs().map(|leg| to_wire(&leg)).collect()))
        });
        let ((epoch, legs), control_index) = looking.await?;
        let full_mesh = legs.is_none();
        Ok(pb::GetRoutesResponse { epoch, full_mesh, legs: legs.unwrap_or_default(), control_index })
    }
}

/// Expands a shape into legs. The control state machine checks that they form a valid table.
fn table(shape: Option<Shape>) -> Result<Vec<Leg>, Failure> {
    let shaped = match shape {
        Some(Shape::Mesh(pb::RegionList { regions: names })) => Routes::full_mesh(&regions("mesh", &names)?),
        Some(Shape::Chain(pb::RegionList { regions: names })) => Routes::chain(&regions("chain", &names)?),
        Some(Shape::Star(pb::StarRoutes { centre, around })) => {
            Routes::star(&region("centre", &centre)?, &regions("around", &around)?)
        }
        Some(Shape::Aggregation(pb::AggregationRoutes { sink, sources })) => {
            Routes::aggregation(&regions("sources", &sources)?, &region("sink", &sink)?)
        }
        Some(Shape::Table(pb::RouteTable { legs })) => return legs.iter().map(leg).collect(),
        None => {
            return Err(Failure::invalid("shape", "is required: mesh, star, chain, aggregation or table"));
        }
    };
    let routes = shaped.map_err(|error| Failure::invalid("shape", error))?;
    Ok(routes.legs().collect())
}

fn leg(leg: &pb::RouteLeg) -> Result<Leg, Failure> {
    Ok(Leg {
        origin: region("origin", &leg.origin)?,
        destination: region("destination", &leg.destination)?,
        upstream: region("upstream", &leg.upstream)?,
    })
}

fn to_wire(leg: &Leg) -> pb::RouteLeg {
    pb::RouteLeg {
        origin: leg.origin.to_string(),
        destination: leg.destination.to_string(),
        upstream: leg.upstream.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(names: &[&str]) -> pb::RegionList {
        pb::RegionList { regions: names.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn each_shape_becomes_its_table() {
        let star = pb::StarRoutes { centre: "us".into(), around: vec!["eu".into(), "ap".into()] };
        let sources = vec!["eu".into(), "ap".into()];
        let shapes = [
            (Shape::Mesh(list(&["eu", "us", "ap"])), 6),
            (Shape::Chain(list(&["eu", "us", "ap"])), 6),
            (Shape::Star(star), 6),
            (Shape::Aggregation(pb::AggregationRoutes { sink: "us".into(), sources }), 2),
        ];
        for (shape, count) in shapes {
            let legs = table(Some(shape.clone())).expect("a table");
            assert_eq!(legs.len(), count, "{shape:?}");
            let again = pb::RouteTable { legs: legs.iter().map(to_wire).collect() };
            assert_eq!(table(Some(Shape::Table(again))).expect("the same table"), legs);
        }
    }

    #[test]
    fn invalid_shape_error_names_its_field() {
        let crowd: Vec<String> = (0..17).map(|number| format!("r{number}")).collect();
        let cases = [
            (None, "shape"),
            (Some(Shape::Mesh(list(&["eu", "e u"]))), "mesh"),
            (Some(Shape::Mesh(list(&["eu", "us", "eu"]))), "shape"),
            (Some(Shape::Chain(pb::RegionList { regions: crowd })), "chain"),
        ];
        for (shape, field) in cases {
            assert_eq!(table(shape).expect_err("refused").metadata["field"], field);
        }
    }
}
