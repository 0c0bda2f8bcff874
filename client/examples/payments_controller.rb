# A Rails controller in steps, which charges a card once even if the process dies in between. Its
# route needs our Rack middleware and the rule atomic: true. idempotency.key returns the same id in
# every retry, and a step returns parsed JSON, so the payment is a hash.
class PaymentsController < ActionController::API
  in_steps only: :create

  def create
    idempotency = request.idempotency
    id = idempotency.key('payment')
    payment = idempotency.step('reserve') do
      Payment.create_with(amount: params[:amount]).find_or_create_by!(id: id)
    end
    charge = payment['charge'] || Provider.charge(payment['amount'], idempotency_key: id)
    return render(json: { code: 'card_declined' }, status: 422) unless charge

    idempotency.step('finish') { Payment.find(id).update!(charge: charge) }
    render json: { id: id, charge: charge }, status: :created
  end
end
